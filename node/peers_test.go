package node

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
)

// town has the other nodes of a cluster of three, n2 and n3.
type town struct {
	mu sync.Mutex
	// leased have a lease, silent ones do not answer.
	leased, silent bool
	greeted        []string
}

func (n *town) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *town) Lease(_ context.Context, address string) (*nodev1.LeaseResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.silent {
		return nil, errors.New("silence")
	}
	res := &nodev1.LeaseResponse{Node: strings.TrimSuffix(address, ":1")}
	if n.leased {
		res.LeftMs = 5000
	}
	return res, nil
}

func (n *town) Greet(_ context.Context, address string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.greeted = append(n.greeted, address)
	if n.silent {
		return errors.New("silence")
	}
	return nil
}

func townBook() *nodev1.PeerBook {
	return &nodev1.PeerBook{Version: 5, Nodes: 3, Limit: 1, Peers: []*nodev1.Peer{
		{Name: "n1", Addresses: []string{"n1:1"}}, {Name: "n2", Addresses: []string{"n2:1"}}, {Name: "n3", Addresses: []string{"n3:1"}},
	}}
}

// stopping begins an agent with a running job that stops itself, and waits until the agent has the peer book.
func stopping(t *testing.T, f *fake, n *town, dir string) *life {
	t.Helper()
	f.leaseMS, f.book = 600, townBook() // and a window of 2 s
	l := f.begin(dir, func(c *Config) { c.Peers = n })
	f.batch(31, t.TempDir(), "#!/bin/sh\nexec sleep 100\n", func(d *nodev1.DesiredAttempt) { d.StopsItself, d.KillGraceS = true, 0 })
	f.eventually("prepared", func() bool { return f.state(31, environ.BatchStep) == prepared })
	f.want(31, running)
	f.eventually("running, with the book", func() bool { return f.state(31, environ.BatchStep) == running && f.lastSync.GetPeerBook() == 5 })
	return l
}

func (l *life) deadline() time.Duration {
	l.a.mu.Lock()
	defer l.a.mu.Unlock()
	return l.a.lease.State().Deadline
}

func (l *life) runs(job uint32) bool {
	v, ok := l.a.Step(job, 0, environ.BatchStep)
	return ok && v.Started && !v.Over
}

func TestWorkGoesOnWhileOthersHaveNoLeaseEitherAndStopsWhenTheyHave(t *testing.T) {
	t.Parallel()
	f, n := newFake(t), &town{}
	l := stopping(t, f, n, filepath.Join(t.TempDir(), "agent"))
	f.update(func() { f.down["c1"], f.down["c2"] = true, true })
	waitFor(t, func() bool { left, known := l.a.Lease(); return known && left == 0 })
	first := l.deadline()
	waitFor(t, func() bool { return l.a.boot() > first+2*time.Second }) // also longer than the window that the last grant gave
	if !l.runs(31) {
		t.Fatal("the work stopped itself, though no node has a lease")
	}
	l.a.mu.Lock()
	if l.a.lease.State().IsValid {
		t.Error("the word of peers is no lease")
	}
	l.a.mu.Unlock()
	n.set(func() { n.leased = true })
	last := l.deadline()
	waitFor(t, func() bool { return !l.runs(31) })
	if now := l.a.boot(); now < last || l.deadline() > last+2*time.Second {
		t.Errorf("it stopped at %v, the deadline was %v", now, l.deadline())
	}
	untold := func() bool {
		v, ok := l.a.Step(31, 0, environ.BatchStep)
		return ok && v.Untold
	}
	if !untold() {
		t.Error("readers of its output learn of the end before the controllers do")
	}
	f.update(func() { clear(f.down) })
	f.eventually("the end is reported", func() bool { return f.ended(31, environ.BatchStep).GetDeadline() })
	waitFor(t, func() bool { return !untold() })
}

func TestSilentNodesLetNobodyGoOn(t *testing.T) {
	t.Parallel()
	f, n := newFake(t), &town{silent: true}
	l := stopping(t, f, n, filepath.Join(t.TempDir(), "agent"))
	f.update(func() { f.down["c1"], f.down["c2"] = true, true })
	last := l.deadline()
	waitFor(t, func() bool { return !l.runs(31) })
	if l.deadline() > last+time.Second { // a grant may have been under way
		t.Errorf("silence moved the deadline from %v to %v", last, l.deadline())
	}
}

func TestAnAgentThatIsStartedWhileNobodyHasALeaseKeepsItsWorkAlive(t *testing.T) {
	t.Parallel()
	f, n, dir := newFake(t), &town{}, filepath.Join(t.TempDir(), "agent")
	l := stopping(t, f, n, dir)
	f.update(func() { f.down["c1"], f.down["c2"], f.joinError = true, true, errors.New("nobody") })
	if err := l.end(); err != nil {
		t.Fatal(err)
	}
	l = f.begin(dir, func(c *Config) { c.Peers = n })
	if _, known := l.a.Lease(); known {
		t.Error("an agent that has just begun says whether it has a lease")
	}
	waitFor(t, func() bool { return l.deadline() != 0 })
	first := l.deadline()
	waitFor(t, func() bool { return l.a.boot() > first })
	if !l.runs(31) {
		t.Error("the work stopped itself")
	}
}

func TestAQuestionAboutAPeerIsAnsweredAtOnceAndForgottenWithIt(t *testing.T) {
	t.Parallel()
	f, n := newFake(t), &town{silent: true}
	f.leaseMS = 60_000
	f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) { c.Peers = n })
	f.eventually("joined", func() bool { return f.lastSync != nil })
	question := &nodev1.PeerQuestion{Node: 9, Epoch: 4, Agents: []string{"n9:1", "n9:2"}, JobId: 31}
	f.update(func() { f.questions = []*nodev1.PeerQuestion{question} })
	begun := time.Now()
	f.eventually("a finding", func() bool { return len(f.lastSync.GetFindings()) == 1 })
	if x := f.lastSync.GetFindings()[0]; x.GetReached() || x.GetNode() != 9 || x.GetEpoch() != 4 || x.GetJobId() != 31 {
		t.Errorf("the finding is %v", x)
	}
	if took := time.Since(begun); took > 5*time.Second {
		waketest.MissedBound(t, "it took %v", took)
	}
	n.set(func() {
		n.silent = false
		slices.Sort(n.greeted)
		if strings.Join(n.greeted, " ") != "n9:1 n9:1 n9:2 n9:2" {
			t.Errorf("tried were %v", n.greeted)
		}
	})
	f.eventually("the node is there after all", func() bool { return f.lastSync.GetFindings()[0].GetReached() })
	f.update(func() { f.questions = []*nodev1.PeerQuestion{} })
	f.eventually("no question, no finding", func() bool { return len(f.lastSync.GetFindings()) == 0 })
}

// around reaches the controllers that are deaf otherwise.
type around struct {
	*fake
	turned chan struct{}
}

func (d around) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	return d.fake.Sync(ctx, "around "+address, req)
}

func (d around) Turn() {
	select {
	case d.turned <- struct{}{}:
	default:
	}
}

func TestANodeKeepsItsLeaseThroughOthersAndComesBackToTheDirectWay(t *testing.T) {
	t.Parallel()
	f, n, j := newFake(t), &town{leased: true}, new(journalist)
	f.leaseMS, f.book = 6000, townBook()
	l := f.begin(filepath.Join(t.TempDir(), "agent"), func(c *Config) {
		j.log(c)
		c.Peers, c.Detour = n, around{f, make(chan struct{}, 1)}
	})
	f.eventually("the book is there", func() bool { return f.lastSync.GetPeerBook() == 5 })
	through := func(way string) func() bool {
		return func() bool {
			last := f.syncs[max(0, len(f.syncs)-3):]
			return !slices.ContainsFunc(last, func(s string) bool { return strings.HasPrefix(s, "around") != (way == "around") })
		}
	}
	f.update(func() { f.deaf["c1"], f.deaf["c2"] = true, true })
	waitFor(t, func() bool { return l.a.client.IsRelayed() })
	lost := time.Now()
	for time.Since(lost) < 7*time.Second { // longer than a lease
		if left, _ := l.a.Lease(); left == 0 {
			waketest.MissedBound(t, "the lease was not renewed in time")
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	f.update(func() { clear(f.deaf) })
	waitFor(t, func() bool { return !l.a.client.IsRelayed() })
	f.eventually("Syncs go directly", through("directly"))
	if lines := j.lines("the lease is lost"); len(lines) > 0 {
		t.Errorf("the log says %q", lines)
	}
	if lines := j.lines("through another node"); len(lines) != 2 {
		t.Errorf("the change of ways was told as %q", lines)
	}
}
