package pytorch

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/node/run/private"
)

// countingCompiler records the calls that produce code. Every start of PyTorch also runs the preprocessor.
const countingCompiler = `#!/bin/sh
case " $* " in
*" -E "*) ;;
*" -o "*) echo "$*" >>"${0%/*}/compiled.$MUSTER_ATTEMPT" ;;
esac
exec g++ "$@"
`

// compilingJob ends its second attempt with a kernel cut short, as a killed linker leaves it.
const compilingJob = `#!/bin/sh -e
mkdir /tmp/new-in-each-attempt
touch compiled.$MUSTER_ATTEMPT
CXX=$PWD/g++ srun "$1" -c 'import torch; assert torch.compile(lambda x: x * 2 + 1)(torch.ones(64)).sum() == 192'
readlink /tmp/torchinductor_* >cache
case $MUSTER_ATTEMPT in
1) exit 1 ;;
2) truncate -c -s 1000 /tmp/torchinductor_*/*/*.main.so; scontrol requeue $SLURM_JOB_ID ;;
3) touch done ;;
esac
sleep 600
`

func TestHeavyARestartWithAPrivateTmpCompilesNothingAgain(t *testing.T) {
	if err := private.Supported(); err != nil {
		t.Skip(err)
	}
	current := cluster.Python(t, "pytorch", true)
	t.Setenv("TMPDIR", "/var/tmp") // A private /tmp would hide the cluster and its programs.
	bin := t.TempDir()
	programs, err := filepath.Glob(filepath.Join(cluster.Bin(t), "*"))
	fatal.On(t, err)
	fatal.On(t, exec.Command("cp", append([]string{"-a", "-t", bin}, programs...)...).Run())
	agent := filepath.Join(bin, "muster-agent")
	fatal.On(t, os.Rename(agent, agent+".real"))
	fatal.On(t, os.WriteFile(agent, []byte("#!/bin/bash\nexec -a \"$0\" \"$0.real\" \"$@\" --private-tmp\n"), 0o755))
	c := cluster.Up(t, "--bin", bin, "--nodes", "2", "--controllers", "1")
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(c.Dir, name)) // The checks below report a missing file.
		return string(text)
	}
	exists := func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}
	defer func() { t.Log(read("out")) }()

	c.Script("g++", countingCompiler)
	id := c.Must(c.Dir, "sbatch", "--parsable", "--auto-resume", "--on-failure=user-code:in-place:1", "-o", "out",
		"-w", "n2", "--export=ALL,TMPDIR=/tmp", c.Script("job.sh", compilingJob), current)
	c.Eventually(cluster.Slack(10*time.Minute), "the third attempt has run", func() bool { return exists(c.Dir + "/done") })
	calls := func(attempt string) int { return strings.Count(read("compiled."+attempt), "\n") }
	t.Logf("compiler calls: %d, then %d, then %d", calls("1"), calls("2"), calls("3"))
	if calls("1") == 0 || calls("2") != 0 || calls("3") != 1 {
		t.Error("want some calls at first, none after the crash, and one for the torn kernel")
	}

	cache := strings.TrimSpace(read("cache"))
	c.Dev("kill", "n2")
	c.Must(c.Dir, "scancel", id)
	if !exists(cache) {
		t.Fatalf("there is no cache at %q", cache)
	}
	c.Dev("start", "n2")
	c.Eventually(cluster.Slack(time.Minute), "the cache has ended with the job", func() bool { return !exists(cache) })
}
