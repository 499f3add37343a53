package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/runner"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/node/workorder"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// agentWithWatchdog starts an agent with a watchdog and a running job 31 that self-fences. The keeper does nothing: the test plays its part.
func agentWithWatchdog(t *testing.T, f *fake, dir string) *life {
	t.Helper()
	keeper := filepath.Join(t.TempDir(), "keeper")
	if err := os.WriteFile(keeper, []byte("#!/bin/sh\nexec sleep 100\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	f.leaseMS, f.book = 600, townBook()
	l := f.begin(dir, func(c *Config) {
		c.Peers = &town{silent: true}
		c.KeeperSetup = &KeeperSetup{Supervisor: supervisorPath, Program: standby.NewProgram(keeper), Record: &nodev1.KeeperRecord{}}
	})
	f.batch(31, t.TempDir(), "#!/bin/sh\nexec sleep 100\n", func(d *nodev1.DesiredAttempt) { d.StopsItself, d.KillGraceS = true, 0 })
	f.eventually("prepared", func() bool { return f.state(31, environ.BatchStep) == prepared })
	f.want(31, running)
	f.eventually("running", func() bool { return f.state(31, environ.BatchStep) == running })
	return l
}

func TestAnAgentRespectsTheLeaseAndDeadlineOfItsKeeper(t *testing.T) {
	t.Parallel()
	f, dir := newFake(t), filepath.Join(t.TempDir(), "agent")
	l := agentWithWatchdog(t, f, dir)
	supervisor, err := run.Attach(t.Context(), filepath.Join(dir, "steps", workorder.Key{Job: 31, Attempt: 1}.Label(environ.BatchStep)))
	if err != nil {
		t.Fatal(err)
	}
	defer supervisor.Close()
	later := l.a.boot() + time.Hour
	l.a.handover.Board.Publish(later, later)
	if _, err := supervisor.Extend(t.Context(), int64(later)); err != nil {
		t.Fatal(err)
	}
	f.update(func() { f.down["c1"], f.down["c2"] = true, true })
	waitFor(t, func() bool { return l.a.boot() > l.deadline()+2*runner.DeadlineSlack })
	if left, known := l.a.Lease(); !known || left == 0 {
		t.Errorf("peers are told that %v is left of the lease (known: %t), though the keeper holds one", left, known)
	}
	if !l.runs(31) {
		t.Error("the agent ended the step at its own deadline, which the keeper had moved")
	}
	if _, err := supervisor.End(t.Context(), &supervisorv1.Terminate{}); err != nil {
		t.Error(err)
	}
	waitFor(t, func() bool { return !l.runs(31) })
}

func TestAnAgentSharesEveryLeaseAndYieldsToAKeeper(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	l := agentWithWatchdog(t, f, filepath.Join(t.TempDir(), "agent"))
	l.a.mu.Lock()
	ownEnd := l.a.boot() + l.a.lease.State().Remaining
	if end, deadline := l.a.handover.SharedLease(); end < ownEnd || deadline < l.a.lease.State().Deadline {
		t.Errorf("a keeper would know the lease until %v and the deadline %v; the agent has %v and %v", end, deadline, ownEnd, l.a.lease.State().Deadline)
	}
	l.a.mu.Unlock()
	l.a.handover.Board.TakeOver()
	waitFor(t, func() bool { return len(l.done) > 0 })
	if err := l.end(); !errors.Is(err, ErrSuperseded) {
		t.Errorf("Run returned %v", err)
	}
}

func TestAHeartbeatBeforeTheFirstOrdersIsNoError(t *testing.T) {
	t.Parallel()
	f, dir := newFake(t), filepath.Join(t.TempDir(), "agent")
	first := stopping(t, f, &town{silent: true}, dir)
	view, _ := first.a.Step(31, 0, environ.BatchStep)
	if err := first.end(); err != nil {
		t.Fatal(err)
	}
	f.update(func() { f.down["c1"], f.down["c2"] = true, true })
	a, owner := f.begin(dir, nil).a, view.Owner.GetUid()
	for _, c := range []struct {
		uid, job uint32
		want     error
	}{{owner, 31, nil}, {owner + 1, 31, ErrNotOwner}, {owner, 32, ErrNoAttempt}} {
		if _, err := a.Heartbeat(c.uid, 0, &nodev1.HeartbeatRequest{JobId: c.job, Attempt: 1}); !errors.Is(err, c.want) {
			t.Errorf("user %d, job %d: %v, want %v", c.uid, c.job, err, c.want)
		}
	}
}
