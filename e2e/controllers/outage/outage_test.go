package outage

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// These follow from the default settings.
const (
	deadline  = 15 * time.Second
	extension = 2 * time.Minute
	// pastDeadline is an outage that no node survives without an extension.
	pastDeadline = deadline + 5*time.Second
)

// rankScript holds a lock for its rank. Two attempts at once show as a file "overlap.RANK".
const rankScript = `#!/bin/sh
exec 9> lock.$SLURM_PROCID
flock -n 9 || touch overlap.$SLURM_PROCID
echo "$SLURMD_NODENAME $$" >> starts.$SLURM_PROCID
exec sleep 100000
`

var (
	controllers = []string{"c1", "c2", "c3"}
	allNetworks = []string{"management", "training"}
)

// site is a cluster with one job on all nodes but a spare.
type site struct {
	*cluster.Cluster
	t        *testing.T
	networks *cluster.Networks
	ranks    int
}

type start struct {
	node string
	pid  int
}

func startSite(t *testing.T, ranks int, flags ...string) *site {
	c, networks := cluster.UpInNetworks(t, ranks+1, flags...)
	s := &site{Cluster: c, t: t, networks: networks, ranks: ranks}
	c.AwaitWitnesses()
	c.Must(c.Dir, "sbatch", "--requeue", fmt.Sprint("-N", ranks), "--wrap", "srun "+c.Script("rank.sh", rankScript))
	s.awaitStarts(1, cluster.Slack(2*time.Minute))
	return s
}

func (s *site) nodes() []*apiv1.Node {
	api := s.Client()
	defer api.Close()
	list, err := api.Cluster().ListNodes(s.t.Context(), &apiv1.ListNodesRequest{})
	if err != nil {
		s.t.Fatal(err)
	}
	return list.Nodes
}

func (s *site) startsOf(rank int) (starts []start) {
	text, err := os.ReadFile(filepath.Join(s.Dir, fmt.Sprint("starts.", rank)))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		s.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		node, pid, _ := strings.Cut(strings.TrimSpace(line), " ")
		number, err := strconv.Atoi(pid)
		if err != nil {
			s.t.Fatalf("rank %d wrote %q", rank, line)
		}
		starts = append(starts, start{node, number})
	}
	return starts
}

func (s *site) awaitStarts(count int, bound time.Duration) {
	s.t.Helper()
	rank := 0
	s.Eventually(bound, fmt.Sprintf("every rank has started %d times", count), func() bool {
		for rank < s.ranks && len(s.startsOf(rank)) >= count {
			rank++
		}
		return rank == s.ranks
	})
}

// checkProcesses fails unless every rank still has its first process.
func (s *site) checkProcesses() {
	s.t.Helper()
	for rank := range s.ranks {
		if starts := s.startsOf(rank); len(starts) != 1 || syscall.Kill(starts[0].pid, 0) != nil {
			s.t.Fatalf("rank %d has lost its first process: %v", rank, starts)
		}
	}
}

// keepsRunningFor checks the processes every second.
func (s *site) keepsRunningFor(d time.Duration) {
	s.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(min(time.Second, time.Until(end))) {
		s.checkProcesses()
	}
}

func (s *site) each(verb string, names []string) {
	for _, name := range names {
		s.Dev(verb, name)
	}
}

// awaitRecovery waits until the leader has outlived a deadline and counts no node as overdue. No node may have been blamed.
func (s *site) awaitRecovery() {
	s.t.Helper()
	s.keepsRunningFor(deadline + time.Second)
	api := s.Client()
	defer api.Close()
	s.Eventually(cluster.Slack(time.Minute), "no node is overdue", func() bool {
		answer, err := api.Cluster().GetCluster(s.t.Context(), &apiv1.GetClusterRequest{})
		return err == nil && answer.GetScheduler() != nil && answer.GetScheduler().OverdueNodes == 0
	})
	s.checkProcesses()
	for _, n := range s.nodes() {
		if n.State != apiv1.NodeState_NODE_STATE_UP || len(n.Faults) > 0 || n.Drain {
			s.t.Errorf("node %s is %v with the faults %v: %s", n.Spec.Name, n.State, n.Faults, n.Reason)
		}
	}
	if state, _ := s.JobState("1"); state != "RUNNING" {
		s.t.Fatalf("the job is %s", state)
	}
}

func (s *site) startBusyLoops(count int) (stop func()) {
	var loops []*exec.Cmd
	for range count {
		loop := exec.Command("sh", "-c", "while :; do :; done")
		loop.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := loop.Start(); err != nil {
			s.t.Fatal(err)
		}
		loops = append(loops, loop)
	}
	return func() {
		for _, loop := range loops {
			_ = loop.Process.Kill()
			_ = loop.Wait()
		}
	}
}

// cutOffAndAwaitRestart cuts the last rank's node off, between two other things. The next attempt must not meet the old process.
func (s *site) cutOffAndAwaitRestart(before, after func(), bound time.Duration) {
	s.t.Helper()
	attempts := len(s.startsOf(0))
	victim := s.startsOf(s.ranks - 1)[attempts-1]
	before()
	s.networks.Cut(victim.node, allNetworks...)
	cut := time.Now()
	after()
	s.awaitStarts(attempts+1, bound)
	s.t.Logf("the job ran again %v after %s was cut off", time.Since(cut).Round(time.Second), victim.node)
	if err := syscall.Kill(victim.pid, 0); !errors.Is(err, syscall.ESRCH) {
		s.t.Errorf("the process on %s is still there: %v", victim.node, err)
	}
	if overlaps, _ := filepath.Glob(filepath.Join(s.Dir, "overlap.*")); len(overlaps) > 0 {
		s.t.Errorf("two attempts ran at once: %v", overlaps)
	}
	s.networks.Mend(victim.node, allNetworks...)
}

func TestALargeJobKeepsItsProcessesThroughOutagesOfTheControllers(t *testing.T) {
	if !cluster.OwnNetwork(t) {
		return
	}
	ranks, longest := 100, 2*pastDeadline
	if cluster.Campaign() {
		ranks, longest = 250, 10*time.Minute
	}
	s := startSite(t, ranks, "--timing", "production")

	s.awaitRecovery() // On few cores the launch itself can keep the controllers from renewing leases.

	t.Log("no quorum")
	s.each("kill", controllers[:2])
	s.keepsRunningFor(pastDeadline)
	s.each("start", controllers[:2])
	s.awaitRecovery()

	t.Logf("no controller for %v, at first beside eight busy loops", longest)
	stopLoops := s.startBusyLoops(8)
	defer stopLoops()
	s.each("kill", controllers)
	s.keepsRunningFor(2 * pastDeadline)
	stopLoops()
	s.keepsRunningFor(longest - 2*pastDeadline)

	t.Log("the controllers return for 2 s at a time")
	for _, pause := range []time.Duration{3 * time.Second, 8 * time.Second, pastDeadline} {
		s.each("start", controllers)
		s.Leader()
		s.keepsRunningFor(2 * time.Second)
		s.each("kill", controllers)
		s.keepsRunningFor(pause)
	}

	t.Log("the controllers return, and a tenth of the nodes get through 30 s late")
	var late []string
	for rank := 5; rank < ranks; rank += 10 {
		late = append(late, s.startsOf(rank)[0].node)
		s.networks.Cut(late[len(late)-1], allNetworks...)
	}
	s.each("start", controllers)
	s.Leader()
	s.keepsRunningFor(30 * time.Second)
	for _, node := range late {
		s.networks.Mend(node, allNetworks...)
	}
	s.awaitRecovery()

	if cluster.Campaign() {
		t.Log("a node is cut off just after the outage")
		s.cutOffAndAwaitRestart(func() {}, func() {}, extension+time.Minute)
	}
}

func TestANodeThatIsCutOffStopsBeforeTheNextAttemptWhateverTheControllersDo(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	const shortDeadline = 3 * time.Second
	s := startSite(t, 11, "--lease", "2s", "--fence-window", "1s")
	beginOutage := func() {
		s.each("kill", controllers)
		time.Sleep(2 * shortDeadline) // Every node has an extension by then.
	}
	endOutage := func() { s.each("start", controllers) }
	bound := 8*shortDeadline + cluster.Slack(20*time.Second)

	t.Log("during an outage")
	s.cutOffAndAwaitRestart(beginOutage, endOutage, bound)

	t.Log("just after an outage")
	s.cutOffAndAwaitRestart(func() {
		s.Eventually(bound, "the spare has witnesses again", func() bool {
			return !slices.ContainsFunc(s.nodes(), func(n *apiv1.Node) bool { return n.State != apiv1.NodeState_NODE_STATE_UP || n.Untested })
		})
		beginOutage()
		endOutage()
		s.Leader()
		time.Sleep(shortDeadline) // It has a lease again, and still its extension.
	}, func() {}, bound)
}

func TestAJobThatSelfFencesInAnOutageCostsNeitherANodeNorItsBudget(t *testing.T) {
	t.Parallel()
	if !cluster.OwnNetwork(t) {
		return
	}
	s := startSite(t, 3, "--lease", "2s", "--fence-window", "1s")
	victim := s.startsOf(2)[0]
	s.each("kill", controllers)
	s.networks.Cut(victim.node, allNetworks...)
	cut, bound := time.Now(), cluster.Slack(10*time.Second)
	s.Eventually(bound, "the node has self-fenced", func() bool { return syscall.Kill(victim.pid, 0) != nil })
	if took := time.Since(cut); took > bound { // Safety depends on this bound, so CI must not repeat the test.
		t.Errorf("the node self-fenced only after %v", took)
	}
	s.networks.Mend(victim.node, allNetworks...)
	s.each("start", controllers)
	s.awaitStarts(2, cluster.Slack(30*time.Second))
	if report := s.Must(s.Dir, "muster", "postmortem", "1"); !strings.Contains(report, "control-plane") || strings.Contains(report, "Faulty node") {
		t.Errorf("the postmortem is:\n%s", report)
	}
	if states := s.Must(s.Dir, "sacct", "-DXnP", "-j1", "-oState"); states != "REQUEUED\nRUNNING" {
		t.Errorf("sacct shows the states %q", states)
	}
	for _, n := range s.nodes() {
		if len(n.Faults) > 0 || n.Untested {
			t.Errorf("node %s was charged: %v", n.Spec.Name, n.Faults)
		}
	}
	job, err := s.Client().Jobs().GetJob(t.Context(), &apiv1.GetJobRequest{JobId: 1})
	if err != nil || job.Job.Status.StalledRestarts != 0 {
		t.Errorf("the job has used %d restarts without progress: %v", job.GetJob().GetStatus().GetStalledRestarts(), err)
	}
}
