package server

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

func TestAnAgentGetsThePeerBookOnlyWhenItsOwnIsOutOfDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 2)
		a := c.syncer("n1", c.members[1])
		second, epoch := c.join("n2")
		sync := func(has uint64) *nodev1.PeerBook {
			request := a.request(0)
			request.PeerBook, request.LastGrant = has, 0 // an agent with a lease gets a book only with a grant
			return a.send(request).PeerBook
		}
		time.Sleep(10 * time.Millisecond) // Longer than between two books of so few nodes.
		book := sync(0)
		if book.GetVersion() == 0 || len(book.Peers) != 1 || !slices.Equal(book.Peers[0].Addresses, []string{"n2:7", "10.0.0.2:7"}) || book.Limit != 1 || book.Nodes != 2 {
			t.Fatalf("book %v", book)
		}
		if again := sync(book.Version); again != nil {
			t.Errorf("it is told again: %v", again)
		}
		c.place(submitOne(t, c.user(1000, "alice"), "a"), a.node) // Changes the node, not where it is.
		time.Sleep(10 * time.Millisecond)
		if again := sync(book.Version); again != nil {
			t.Errorf("work changed it: %v", again)
		}
		c.join("n3")
		time.Sleep(10 * time.Millisecond)
		if more := sync(book.Version); more.GetVersion() == book.Version || len(more.GetPeers()) != 2 {
			t.Errorf("after a third node joined: %v", more)
		}
		// Who is down is left out at once: the leader counts on it.
		c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_LoseNode{LoseNode: &logv1.LoseNode{Node: second, Epoch: epoch, Sentence: "silence"}}})
		if less := sync(book.Version); len(less.GetPeers()) != 1 || less.Peers[0].Name != "n3" || less.Nodes != 3 {
			t.Errorf("after the second was lost: %v", less)
		}
	})
}

// The nodes of a gang are asked about one that fell silent at once, though nothing else is new for them, and only once; their answers reach the
// leader.
func TestTheGangIsAskedAboutASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 2)
		a, silent, other := c.syncer("n1", c.members[1]), c.syncer("n2", c.members[1]), c.syncer("n3", c.members[0])
		id := submitOne(t, c.user(1000, "alice"), "a")
		fence := c.place(id, a.node, silent.node)
		c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{JobId: id, Fence: fence,
			Prepared: []*apiv1.PreparedNode{{Node: a.node, Address: "a", AlivePort: 4711}, {Node: silent.node, Address: "b", AlivePort: 4712}}}}})
		a.settle()
		other.settle()
		got := make(chan *nodev1.SyncResponse, 1)
		began := time.Now()
		go func() { got <- a.send(a.request(900)) }()
		time.Sleep(50 * time.Millisecond)
		c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_SuspectNode{SuspectNode: &logv1.SuspectNode{
			Node: silent.node, Epoch: silent.epoch, Suspect: true}}})
		answer := <-got
		if took := time.Since(began); took > 700*time.Millisecond {
			t.Errorf("asked after %v", took)
		}
		if q := answer.Questions; len(q) != 1 || q[0].Node != silent.node || q[0].JobId != id || q[0].Fence.GetPlacement() != 1 ||
			!slices.Equal(q[0].Agents, []string{"n2:7", "10.0.0.2:7"}) {
			t.Fatalf("questions %v", answer.Questions)
		}
		if q := other.send(other.request(0)).Questions; len(q) != 0 {
			t.Errorf("a node of no gang is asked %v", q)
		}
		began = time.Now()
		request := a.request(400)
		request.Findings = []*nodev1.PeerFinding{{Node: silent.node, Epoch: silent.epoch, JobId: id, Fence: fence}}
		if answer = a.send(request); len(answer.Questions) != 1 {
			t.Errorf("the question is withdrawn: %v", answer)
		}
		if took := time.Since(began); answer.Grant == nil && took < 300*time.Millisecond {
			t.Errorf("the same question ends the hold again, after %v", took)
		}
		beats, _ := c.members[0].control.seen()
		if !slices.ContainsFunc(beats, func(b *peerv1.Beat) bool { return b.Node == a.node && len(b.Findings) == 1 && !b.Findings[0].Reached }) {
			t.Error("the leader does not know the answer")
		}
	})
}

func TestANodeIsAskedToTestItselfUntilItHas(t *testing.T) {
	c := newCluster(t, 1)
	a := c.syncer("n1", c.members[0])
	id := submitOne(t, c.user(1000, "alice"), "a")
	fence := c.place(id, a.node)
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{
		JobId: id, Fence: fence, Prepared: []*apiv1.PreparedNode{{Node: a.node, Address: "10.0.0.1", Port: 4000}}}}})
	c.apply(memberPrincipal, &logv1.Command{DecidedInTerm: c.term, Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
		JobId: id, Fence: fence, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: a.node, Sentence: "it burns"}}})
	if answer := a.send(a.request(0)); !answer.TestWanted {
		t.Fatalf("answer %v", answer)
	}
	request := a.request(0)
	request.Tested, request.ConditionsKnown = true, true
	if answer := a.send(request); answer.TestWanted || c.members[0].View().Node(a.node).Untested {
		t.Errorf("answer %v", answer)
	}
	n := reportsOfHealth(t, c)
	request = a.request(0)
	request.Tested, request.ConditionsKnown = true, true
	if a.send(request); reportsOfHealth(t, c) != n {
		t.Error("the same is written again")
	}
}
