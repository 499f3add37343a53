package server

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// syncer is an agent that syncs by hand.
type syncer struct {
	t        testing.TB
	service  nodev1connect.AgentServiceClient
	node     uint32
	epoch    uint32
	name     string
	sequence uint64
	holds    *apiv1.Revision
	seen     *apiv1.Revision
	granted  uint64
}

func (c *cluster) syncer(name string, at *fakeReplica) *syncer {
	c.t.Helper()
	number, epoch := c.join(name)
	return &syncer{t: c.t, service: c.agentOf(name).Agents(at.address), node: number, epoch: epoch, name: name}
}

func (a *syncer) request(holdMs uint32) *nodev1.SyncRequest {
	a.sequence++
	return &nodev1.SyncRequest{Node: a.node, Epoch: a.epoch, Instance: instance(a.name), Sequence: a.sequence, Seen: a.seen,
		Holds: a.holds, HoldMs: holdMs, LastGrant: a.granted}
}

// send syncs and takes in the answer.
func (a *syncer) send(request *nodev1.SyncRequest) *nodev1.SyncResponse {
	a.t.Helper()
	answer, err := a.service.Sync(a.t.Context(), request)
	if err != nil {
		a.t.Fatalf("sync: %v", err)
	}
	a.seen = answer.Revision
	if !answer.Unchanged && !answer.Rejoin {
		a.holds = answer.Revision
	}
	if answer.Grant != nil {
		a.granted = answer.Grant.Sequence
	}
	return answer
}

// settle syncs until the agent has a lease and nothing is new.
func (a *syncer) settle() {
	a.t.Helper()
	for range 10 {
		if a.send(a.request(500)); a.granted > 0 && a.holds != nil {
			return
		}
	}
	a.t.Fatal("no lease after ten Syncs")
}

func TestJoinThroughAFollower(t *testing.T) {
	c := newCluster(t, 2)
	answer, err := c.agentOf("n1").Agents(c.members[1].address).Join(t.Context(), &nodev1.JoinRequest{Spec: nodeSpec("n1"), Instance: instance("n1")})
	if err != nil || answer.Number != 1 || answer.Epoch == 0 {
		t.Fatalf("%v, %v", answer, err)
	}
	if node := c.members[0].View().Node(1); node.GetSpec().GetName() != "n1" {
		t.Errorf("node %v", node)
	}
}

// longHoldMs is almost the longest hold, which is a third of the tests' lease.
const longHoldMs = 990

// wasHeldOut reports whether a Sync with longHoldMs has waited for the end of its hold.
func wasHeldOut(began time.Time) bool { return time.Since(began) >= longHoldMs*time.Millisecond }

func TestFirstSyncBringsEverythingAndTheLeaseFollowsAtOnce(t *testing.T) {
	for i, name := range []string{"leader", "follower"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newVirtualCluster(t, 2)
				a := c.syncer("n1", c.members[i])
				first := a.send(a.request(2000))
				if first.Unchanged || first.Rejoin || first.Settings.GetLeaseMs() != 3000 || len(first.Members) != 2 {
					t.Errorf("first: %v", first)
				}
				began := time.Now()
				// The first answer may already have the lease, and a further Sync is then rightly held.
				if a.granted == 0 {
					a.send(a.request(longHoldMs))
				}
				if a.granted == 0 || wasHeldOut(began) {
					t.Errorf("grant %d came after %s", a.granted, time.Since(began))
				}
				if second := a.send(a.request(10)); len(second.Members) != 0 {
					t.Error("the controllers are told again although nothing changed")
				}
			})
		})
	}
}

func TestSyncIsHeldUntilItsNodeIsTouched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 2)
		a, other := c.syncer("n1", c.members[1]), c.syncer("n2", c.members[1])
		a.settle()
		other.settle()
		id := submitOne(t, c.user(1000, "alice"), "a")
		got := make(chan *nodev1.SyncResponse, 2)
		began := time.Now()
		go func() { got <- a.send(a.request(900)) }()
		time.AfterFunc(100*time.Millisecond, func() { c.place(id, a.node) })
		answer := <-got
		if took := time.Since(began); took < 90*time.Millisecond || took > 700*time.Millisecond {
			t.Errorf("held for %s", took)
		}
		if len(answer.Desired) != 1 || answer.Desired[0].Job.Id != id || answer.Desired[0].Want != nodev1.WorkState_WORK_STATE_PREPARED {
			t.Fatalf("desired %v", answer.Desired)
		}
		began = time.Now()
		quiet := other.send(other.request(300))
		if took := time.Since(began); !quiet.Unchanged || took < 250*time.Millisecond {
			t.Errorf("the other node was woken after %s: %v", took, quiet)
		}
		if quiet.Grant == nil {
			t.Error("no grant at the end of the hold")
		}
	})
}

func TestControllerBelowWhatTheAgentHasSeenRefuses(t *testing.T) {
	c := newCluster(t, 2)
	a := c.syncer("n1", c.members[1])
	a.settle()
	c.members[1].lag(true)
	submitOne(t, c.user(1000, "alice", c.members[0]), "a")
	a.seen = c.members[0].View().Revision()
	_, err := a.service.Sync(t.Context(), a.request(100))
	if connect.CodeOf(err) != connect.CodeUnavailable || errdetail.Reason(err) != rpc.ReasonBehind {
		t.Errorf("got %v", err)
	}
}

func TestOlderSyncIsAnsweredEmptyAndNewerOneEndsTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		a := c.syncer("n1", c.members[0])
		a.settle()
		old, began := a.request(longHoldMs), time.Now()
		held := make(chan *nodev1.SyncResponse)
		go func() {
			answer, err := a.service.Sync(context.Background(), old)
			if err != nil {
				t.Error(err)
			}
			held <- answer
		}()
		for { // until the old one is being held
			beats, _ := c.members[0].control.seen()
			if slices.ContainsFunc(beats, func(b *peerv1.Beat) bool { return b.Sequence == old.Sequence }) {
				break
			}
			time.Sleep(time.Millisecond)
		}
		newer := a.request(200)
		go a.service.Sync(context.Background(), newer)
		if answer := <-held; !answer.Unchanged || wasHeldOut(began) {
			t.Errorf("the older hold ended after %s with %v", time.Since(began), answer)
		}
		old.Holds = nil // it would bring everything if it counted
		began = time.Now()
		answer, err := a.service.Sync(t.Context(), old)
		if err != nil || !answer.Unchanged || len(answer.Desired) != 0 || answer.Grant != nil || wasHeldOut(began) {
			t.Errorf("an older Sync: %v, %v, after %s", answer, err, time.Since(began))
		}
	})
}

func TestStrangersMustJoinAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		a := c.syncer("n1", c.members[0])
		for name, change := range map[string]func(*nodev1.SyncRequest){
			"older epoch":  func(r *nodev1.SyncRequest) { r.Epoch-- },
			"another life": func(r *nodev1.SyncRequest) { r.Instance = &apiv1.Instance{BootId: "boot-n1", Nonce: "clone"} },
			"another boot": func(r *nodev1.SyncRequest) { r.Instance = &apiv1.Instance{BootId: "x", Nonce: "nonce-n1"} },
			"unknown node": func(r *nodev1.SyncRequest) { r.Node = 99 },
			"no instance":  func(r *nodev1.SyncRequest) { r.Instance = nil },
		} {
			request := a.request(longHoldMs)
			change(request)
			began := time.Now()
			answer, err := a.service.Sync(t.Context(), request)
			if err != nil || !answer.Rejoin || len(answer.Desired) != 0 || answer.Grant != nil || wasHeldOut(began) {
				t.Errorf("%s: %v, %v", name, answer, err)
			}
		}
		a.settle()
		time.AfterFunc(50*time.Millisecond, func() {
			c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_LoseNode{LoseNode: &logv1.LoseNode{
				Node: a.node, Epoch: a.epoch, Sentence: "silent"}}})
		})
		if answer := a.send(a.request(900)); !answer.Rejoin || answer.Grant != nil {
			t.Errorf("a lost node: %v", answer)
		}
	})
}

func TestReportsAreAcknowledgedWhenCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 2)
		a := c.syncer("n1", c.members[1])
		id := submitOne(t, c.user(1000, "alice"), "a")
		fence := c.place(id, a.node)
		a.settle()
		report := func(journal uint64) []*logv1.TaskReport {
			return []*logv1.TaskReport{{JournalId: journal, JobId: id, Fence: fence, Event: &logv1.TaskReport_PrepareFailed{
				PrepareFailed: &logv1.PrepareFailed{Sentence: "no such directory", UsersFault: true}}}}
		}
		request := a.request(900)
		request.Reports = report(17)
		answer := a.send(request)
		if answer.Acknowledged != 17 {
			t.Errorf("acknowledged %d", answer.Acknowledged)
		}
		if attempt := c.members[0].View().Attempt(id, 1); attempt.State != apiv1.AttemptState_ATTEMPT_STATE_ENDING {
			t.Errorf("attempt %v", attempt)
		}
		if len(answer.Desired) != 1 || answer.Desired[0].Want != nodev1.WorkState_WORK_STATE_ENDED {
			t.Errorf("the answer does not show the effect: %v", answer)
		}
		c.elect(nil)
		request = a.request(900)
		request.Reports = report(18)
		began := time.Now()
		if answer := a.send(request); answer.Acknowledged != 0 || answer.Grant != nil && answer.Grant.Sequence == request.Sequence {
			t.Errorf("without a leader: %v", answer)
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("without a leader it took %s", took)
		}
	})
}

// grantedWhileLagging returns the last sequence that a controller grants while it applies nothing. The beat of the first Sync may
// have been applied before the lag began; what follows may not.
func grantedWhileLagging(t *testing.T, faults Faults) uint64 {
	c := newCluster(t, 2, faults)
	a := c.syncer("n1", c.members[1])
	a.send(a.request(0))
	c.members[1].lag(true) // the leader commits, this controller does not apply
	for range 3 {
		a.send(a.request(100))
	}
	return a.granted
}

func TestNoGrantWithoutACommittedAndAppliedEntry(t *testing.T) {
	if granted := grantedWhileLagging(t, Faults{}); granted > 1 {
		t.Errorf("granted up to sequence %d", granted)
	}
}

func TestRefusedBeatsGetNoGrant(t *testing.T) {
	c := newCluster(t, 2)
	a := c.syncer("n1", c.members[1])
	c.members[0].control.refuse[a.node] = true
	for range 3 {
		if answer := a.send(a.request(50)); answer.Grant != nil {
			t.Errorf("granted %v", answer.Grant)
		}
	}
}

func TestLeaderThatDoesNotAnswerGrantsNothingAndTheNextOneDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 3)
		a := c.syncer("n1", c.members[1])
		block := make(chan struct{})
		defer close(block)
		c.members[0].control.mu.Lock()
		c.members[0].control.block = block
		c.members[0].control.mu.Unlock()
		for range 2 {
			if answer := a.send(a.request(50)); answer.Grant != nil {
				t.Errorf("granted %v", answer.Grant)
			}
		}
		c.elect(c.members[2])
		a.settle()
	})
}

func TestDrainingEndsHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		a := c.syncer("n1", c.members[0])
		a.settle()
		time.AfterFunc(50*time.Millisecond, c.members[0].server.Drain)
		began := time.Now()
		_, err := a.service.Sync(t.Context(), a.request(longHoldMs))
		if errdetail.Reason(err) != rpc.ReasonShuttingDown || wasHeldOut(began) {
			t.Errorf("%v after %s", err, time.Since(began))
		}
	})
}
