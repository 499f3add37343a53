package users

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// refused runs a script that must fail with a message.
func (p *person) refused(script, message string) {
	p.t.Helper()
	if out, err := p.sh(script); err == nil || !strings.Contains(out, message) {
		p.t.Errorf("%s: %v, %q; want a refusal with %q", script, err, out, message)
	}
}

func TestAnOperatorWatchesButRunsNothingAsAnotherUser(t *testing.T) {
	owner, operator := newPerson(t), newPerson(t)
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	if err := os.Chmod(c.Dir, 0o711); err != nil {
		t.Fatal(err)
	}
	owner.env, operator.env = c.Env, c.Env
	waitForFile := func(name, want string) {
		c.Eventually(60*time.Second, name+" is written", func() bool {
			got, _ := os.ReadFile(filepath.Join(owner.home, name))
			return strings.Contains(string(got), want)
		})
	}

	job := owner.must(`sbatch --parsable -o out --wrap 'echo batch-output; until [ -e stop ]; do sleep 0.1; done'`)
	waitForFile("out", "batch-output")
	owner.must(`(srun --jobid ` + job + ` --overlap sh -c 'echo step-output; echo up >up; until [ -e done ]; do sleep 0.1; done') >/dev/null 2>&1 &`)
	waitForFile("up", "up")
	operator.refused("muster logs "+job, "only its owner and operators")

	c.Must(c.Dir, "sacctmgr", "-i", "add", "account", "lab")
	c.Must(c.Dir, "sacctmgr", "-i", "add", "user", operator.name, "account=lab", "adminlevel=operator")
	if out := operator.must("muster logs " + job); !strings.Contains(out, "batch-output") {
		t.Errorf("muster logs: %q", out)
	}
	if out := operator.must("sstat -nP -o jobid -j " + job + ".0"); out != job+".0" {
		t.Errorf("sstat: %q", out)
	}
	planted := filepath.Join(owner.home, "planted")
	operator.refused(fmt.Sprintf("srun --jobid %s --overlap touch %s", job, planted), "")
	operator.refused(fmt.Sprintf("sbcast -j %s /etc/passwd %s", job, planted), "only its owner")
	operator.refused("muster cluster configuration >c.json && muster cluster configure c.json", "admin")
	operator.refused("sacctmgr -i add user "+owner.name+" account=lab adminlevel=operator", "admin")
	operator.must("sacctmgr -i add user " + owner.name + " account=lab && scontrol update job=" + job + " comment=seen")

	operator.must("echo input | sattach " + job + ".0 >attached 2>&1 &")
	c.Eventually(60*time.Second, "sattach shows the step's output", func() bool {
		got, _ := os.ReadFile(filepath.Join(operator.home, "attached"))
		return string(got) == "step-output\n"
	})
	owner.must("touch done")

	c.Must(c.Dir, "sacctmgr", "-i", "modify", "user", operator.name, "set", "adminlevel=none")
	operator.refused("muster logs "+job, "only its owner and operators")
	owner.must("touch stop")
	c.WaitState(60*time.Second, job, "COMPLETED")
	if _, err := os.Stat(planted); err == nil {
		t.Error("the operator wrote a file as the job's owner")
	}

	t.Run("ArgumentsOf128KiB", func(t *testing.T) {
		owner.must(`printf '#!/bin/sh\necho ${#1}\n' >job.sh; sbatch -o long job.sh $(head -c 131071 /dev/zero | tr '\0' a)`)
		waitForFile("long", "131071")
	})
}
