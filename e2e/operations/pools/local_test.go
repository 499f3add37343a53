package pools

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/host/procstat"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// localMachines are the agents of the local provider.
type localMachines struct{ *elastic }

// created counts the agents that have joined; each writes one such line to its node's log.
func (m localMachines) created() int {
	logs, err := filepath.Glob(filepath.Join(m.Dir, "logs", "p*.log"))
	must(m.t, err)
	count := 0
	for _, log := range logs {
		text, err := os.ReadFile(log)
		must(m.t, err)
		count += strings.Count("\n"+string(text), "\nready ")
	}
	return count
}

func (m localMachines) processes() []cluster.Process {
	return slices.DeleteFunc(m.Status().Processes, func(p cluster.Process) bool { return p.Role != "node" })
}

func (m localMachines) existing() int { return len(m.processes()) }

// hold takes the lock that the provider needs for every change.
func (m localMachines) hold(stage) func() {
	lock, err := os.Open(filepath.Join(m.Dir, "dev.lock"))
	must(m.t, err)
	must(m.t, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	proceed := func() { lock.Close() }
	m.t.Cleanup(proceed)
	return proceed
}

func (m localMachines) awaitCall(at stage) {
	state := starting
	if at == stageStopping {
		state = stopping
	}
	m.await("the call is issued", func() bool {
		return slices.ContainsFunc(m.nodesIn(state), func(n *apiv1.Node) bool { return n.Power.IssueTime != nil })
	})
}

func TestAJobGetsExactlyItsNodesAndTheyGoAfterTheIdleTime(t *testing.T) {
	t.Parallel()
	const idleTime = 3 * time.Second
	c := startCluster(t, "--controllers", "1", "--pool", "8", "--idle-time", idleTime.String())
	machines := localMachines{c}
	c.awaitNodes(8, down)
	job := c.submit("-N4", "--gpus-per-node=8")
	nodes := job.awaitAttempt("1")
	lastBusy := time.Now()
	job.finish()
	c.awaitNodes(8, down)
	if len(nodes) != 4 || machines.created() != 4 || machines.existing() != 0 {
		t.Fatalf("the job ran on %v; %d machines were created, and %d are left", nodes, machines.created(), machines.existing())
	}
	for _, node := range c.nodesIn(down) {
		if since := node.Power.Since.AsTime(); slices.Contains(nodes, node.Spec.Name) && since.Before(lastBusy.Add(idleTime-time.Second)) {
			t.Errorf("%s went %v after its job", node.Spec.Name, since.Sub(lastBusy))
		}
	}

	lost := c.submit("-N2", "--no-requeue")
	lost.awaitAttempt("1")
	agents := machines.processes()
	c.Dev("down")
	for _, agent := range agents {
		if stat, err := procstat.Read(agent.Pid); err == nil && !stat.Exited() {
			t.Errorf("the agent of %s survives `muster dev down`", agent.Name)
		}
	}
	if len(agents) != 2 || machines.existing() != 0 {
		t.Errorf("%d machines before `muster dev down`, and %d after", len(agents), machines.existing())
	}
	// With all nodes silent none is declared lost, so only the provider can tell that the job is dead.
	c.Dev("up")
	c.awaitNodes(8, down)
	c.WaitState(patience, lost.id, "NODE_FAIL")
}

func TestLocalMachinesAreNeitherDoubledNorForgottenWhenTheLeaderDies(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "--pool", "8", "--idle-time", "1s")
	for _, killAt := range []stage{stageRequested, stageIssued, stageRunning, stageIdle, stageStopping} {
		c.runCycle(localMachines{c}, killAt)
		c.awaitNodes(8, down)
	}
	for _, controller := range []string{"c1", "c2", "c3"} {
		if log := c.Dev("logs", controller); strings.Contains(log, "a request for nodes failed") {
			t.Errorf("a request failed instead of being repeated:\n%s", log)
		}
	}
}

func TestFaultyMachinesAreReplacedAndTheirJobResumes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	check := filepath.Join(dir, "check")
	// The fault stays with the machine: it ends when the test's link into the machine's directory no longer resolves.
	must(t, os.WriteFile(check, []byte("#!/bin/sh\n[ ! -e "+dir+"/fault-$MUSTER_NODE ] || { echo ib0 is down; exit 1; }\n"), 0o755))
	settings := &apiv1.Settings{HealthChecks: []*apiv1.HealthCheck{
		{Name: "fabric", Command: []string{check}, IntervalS: 5, Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC}, EndsWork: true},
	}}
	// The pool has no third node, so the job can go on only with a new machine.
	pool := &apiv1.NodePool{
		Name: "two", Nodes: "p[1-2]", IdleTimeS: 2, MaxReplacementsPerHour: proto.Uint32(2),
		Shape:    &apiv1.NodeShape{Cpus: 4, MemoryMb: 1024, Features: []string{"ib"}, Gres: []*apiv1.ShapeGres{{Name: "nic", Count: 2}}},
		Provider: &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}},
	}
	c := startCluster(t, "--controllers", "1", "--config", writeConfiguration(t, settings, pool))
	machines := localMachines{c}
	job := c.submit("-N2", "--requeue", "--constraint=ib", "--gres=nic:1")
	job.awaitAttempt("1")

	c.Dev("kill", "p1")
	if nodes := job.awaitAttempt("2"); len(nodes) != 2 {
		t.Fatalf("after the loss of p1 the job runs on %v", nodes)
	}

	faulty := c.Process("p2")
	fault := filepath.Join(c.Dir, "p2", "fault")
	must(t, os.WriteFile(fault, nil, 0o644))
	must(t, os.Symlink(fault, filepath.Join(dir, "fault-p2")))
	if nodes := job.awaitAttempt("3"); len(nodes) != 2 || c.Process("p2").Pid == faulty.Pid {
		t.Fatalf("after the fault of p2 the job runs on %v, and p2 is process %d as before", nodes, faulty.Pid)
	}
	job.finish()
	if machines.created() != 4 {
		t.Errorf("%d machines were created for 2 nodes and 2 faults", machines.created())
	}
}
