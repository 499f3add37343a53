package autoresume

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/e2e/harness/poll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

var patience = cluster.Slack(45 * time.Second)

// rank notes its start, and holds a lock for its slot: two holders at once show as a file "overlap". It crashes as long as "bad.NODE"
// exists, and once for "once.NODE".
const rank = `#!/bin/bash
slot=$((${MUSTER_GROUP:-0} * ${MUSTER_GROUP_SIZE:-0} + SLURM_PROCID))
exec 9> lock.$SLURM_JOB_ID.$slot
flock -n 9 || touch overlap
echo "$SLURMD_NODENAME" >> starts.$SLURM_JOB_ID.$slot
until [ -e done.$SLURM_JOB_ID ]; do
	if [ -e bad.$SLURMD_NODENAME ] || rm once.$SLURMD_NODENAME 2>/dev/null; then exit 7; fi
	sleep 0.1 9>&-
done
`

// site is a cluster with a failure check, which finds "link-down.NODE", and with mail, which goes to the file "mail". Its jobs avoid
// n1, whose agent authenticates the test's commands.
type site struct {
	*cluster.Cluster
	t    *testing.T
	api  *client.Client
	rank string
}

func startSite(t *testing.T, nodes int) *site {
	t.Parallel()
	c := cluster.Up(t, "--controllers", "1", "--nodes", fmt.Sprint(nodes), "--links", "2", "--lease", "3s", "--fence-window", "2s")
	s := &site{Cluster: c, t: t, api: c.Client(), rank: c.Script("rank", rank)}
	check := c.Script("check", fmt.Sprintf("#!/bin/sh\n[ ! -e %s/link-down.$SLURMD_NODENAME ] || { echo port 1 is down; exit 1; }\n", c.Dir))
	mail := c.Script("sendmail", fmt.Sprintf("#!/bin/sh\necho \"$2\" >> %s/mail\n", c.Dir))
	s.configure(func(c *apiv1.Configuration) {
		c.Settings.MailProgram, c.Settings.ProgressAfterS = mail, 60 // Repeated restarts are then 1 s and 6 s apart.
		c.Settings.HealthChecks = []*apiv1.HealthCheck{
			{Name: "fabric", Command: []string{check}, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_ON_FAILURE}},
		}
	})
	c.AwaitWitnesses()
	return s
}

func (s *site) configure(change func(*apiv1.Configuration)) {
	known, err := s.api.Cluster().GetCluster(s.t.Context(), &apiv1.GetClusterRequest{})
	fatal.On(s.t, err)
	change(known.Configuration)
	_, err = s.api.Cluster().Configure(s.t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: known.Configuration})
	fatal.On(s.t, err)
}

func (s *site) submit(script string, options ...string) (id string) {
	s.t.Helper()
	args := append([]string{"--parsable", "--exclusive", "--exclude=n1", "-o", "out.%j"}, options...)
	return s.Must(s.Dir, "sbatch", append(args, "--wrap", script)...)
}

func (s *site) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.Dir, name)) // It is missing at first.
	return string(text)
}

func (s *site) touch(names ...string) {
	for _, name := range names {
		fatal.On(s.t, os.WriteFile(filepath.Join(s.Dir, name), nil, 0o644))
	}
}

func (s *site) remove(name string) { fatal.On(s.t, os.Remove(filepath.Join(s.Dir, name))) }

// await waits until some text has all the words, and shows the job if it does not.
func (s *site) await(id string, text func() string, words ...string) {
	s.t.Helper()
	for _, word := range words {
		if !poll.Until(s.t, patience, word+" is shown", func() bool { return strings.Contains(text(), word) }) {
			s.t.Fatalf("%q is missing in:\n%s\n\n%s\n%s\n%s", word, text(), s.output("muster", "show", "job", id)(),
				s.output("muster", "postmortem", id)(), s.read("out."+id))
		}
	}
}

func (s *site) file(name string) func() string { return func() string { return s.read(name) } }

func (s *site) output(command string, args ...string) func() string {
	return func() string {
		outcome := s.Run(s.Dir, command, args...)
		return outcome.Stdout + outcome.Stderr
	}
}

// awaitStarts waits until the slots of a job have run on exactly these nodes, such as "n2 n2 n4", and never twice at once.
func (s *site) awaitStarts(id string, slots ...string) {
	s.t.Helper()
	s.await(id, func() (text string) {
		for slot := range slots {
			text += "|" + strings.Join(s.startsOf(id, slot), " ")
		}
		return text + "|"
	}, "|"+strings.Join(slots, "|")+"|")
	s.checkNoOverlap()
}

func (s *site) startsOf(id string, slot int) []string {
	return strings.Fields(s.read(fmt.Sprintf("starts.%s.%d", id, slot)))
}

// awaitStart waits until a slot has started so often, and returns its node.
func (s *site) awaitStart(id string, slot, count int) string {
	s.t.Helper()
	s.await(id, func() string { return fmt.Sprint(len(s.startsOf(id, slot)) >= count) }, "true")
	return s.startsOf(id, slot)[count-1]
}

func (s *site) checkNoOverlap() {
	s.t.Helper()
	if _, err := os.Stat(filepath.Join(s.Dir, "overlap")); err == nil {
		s.t.Fatal("a slot had two holders at once")
	}
}

func (s *site) finish(id string) {
	s.t.Helper()
	s.touch("done." + id)
	s.await(id, s.output("sacct", "-XnP", "-oState", "-j", id), "COMPLETED")
	s.checkNoOverlap()
}

func (s *site) checkDrained(want string) {
	s.t.Helper()
	if got := s.Must(s.Dir, "sinfo", "-h", "-t", "drain", "-o", "%N"); got != want {
		s.t.Errorf("the drained nodes are %q, want %q", got, want)
	}
}
