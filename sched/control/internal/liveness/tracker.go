package liveness

import (
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// Tracker has the liveness of all nodes in one leader term. It is safe for concurrent use, but Survey, Postpone and PlanWitnesses belong
// to one goroutine.
type Tracker struct {
	termBegan time.Time
	// beforeTerm is the last state time of earlier terms. It stands for the last sign of life of a node that this term has not heard.
	beforeTerm time.Time

	// mu is needed for every grant, so nothing that holds it may take longer than one pass over the nodes.
	mu      sync.Mutex
	records map[uint32]*record
	// joining has the joins that were proposed and that no view has shown yet, by node name.
	joining map[string]join
	// silent has the nodes that were up and not heard for a lease at the last survey. It is replaced, never changed.
	silent map[uint32]bool
	// unreported has the nodes that were not heard since a cold start.
	unreported map[uint32]bool
	// unavailable has the nodes that were up, and silent or unreported, at the last survey. It is replaced, never changed.
	unavailable map[uint32]bool
	// unavailableChanges counts the changes of that set.
	unavailableChanges uint64
	isMassOutage       bool
	// leastLease is the least that was left of a lease at its renewal since the last survey; nil if none was renewed.
	leastLease *time.Duration

	// These belong to the goroutine that surveys.
	lastOverLimit, massOutageBegan time.Time
	nextReview                     time.Time
	lastRestoring                  time.Time
	postponed                      map[decisionKey]time.Time
	polling                        pollHistory
	ring                           ring
}

type join struct {
	instance *apiv1.Instance
	at       time.Time
}

// New returns the tracker of a term. lastStateTime is that of the state when the term began.
func New(termBegan, lastStateTime time.Time) *Tracker {
	t := &Tracker{
		termBegan: termBegan, beforeTerm: termBegan,
		records: map[uint32]*record{}, joining: map[string]join{}, postponed: map[decisionKey]time.Time{}, polling: newPollHistory(),
	}
	if lastStateTime.Before(termBegan) {
		t.beforeTerm = lastStateTime
	}
	return t
}

// recordOf returns a node's record, which it creates if need be. t.mu is held.
func (t *Tracker) recordOf(n *apiv1.Node) *record {
	r := t.records[n.Number]
	if r == nil {
		r = &record{epoch: n.Epoch, instance: n.Instance, heard: t.termBegan, granted: t.termBegan, confirmed: t.termBegan}
		t.records[n.Number] = r
	}
	if len(t.joining) == 0 || !isUp(n) {
		return r
	}
	if j, isJoining := t.joining[n.Spec.GetName()]; isJoining && IsSameInstance(j.instance, n.Instance) {
		delete(t.joining, n.Spec.GetName())
		r.heard = later(r.heard, j.at)
	}
	return r
}

func isUp(n *apiv1.Node) bool { return n.GetState() == apiv1.NodeState_NODE_STATE_UP }

// Joining notes a join before it is proposed. A view may show the node before Joined is called, and it must not seem silent then.
func (t *Tracker) Joining(name string, instance *apiv1.Instance, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.joining[name] = join{instance, at}
}

// Joined notes a committed join.
func (t *Tracker) Joined(number, epoch uint32, instance *apiv1.Instance, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.unreported, number)
	old := t.records[number]
	switch {
	case old == nil:
		t.records[number] = &record{epoch: epoch, instance: instance, heard: at, granted: t.termBegan, confirmed: at}
	case !IsSameInstance(old.instance, instance):
		t.records[number] = &record{epoch: epoch, instance: instance, heard: at, granted: old.granted, confirmed: at}
	default:
		// A restarted agent may number its Syncs anew. Its join confirms no lease: the node is overdue until it echoes a grant.
		old.epoch, old.heard, old.echoed = epoch, at, time.Time{}
		old.sequence, old.recent = 0, [recentBeats]beatTime{}
	}
}

// Hear takes in a beat. It returns false if the sender is not the node's present instance, which then gets no grant.
func (t *Tracker) Hear(v *fsm.View, b *peerv1.Beat, at time.Time) bool {
	n := v.Node(b.Node)
	if !isUp(n) || n.Epoch != b.Epoch || !IsSameInstance(n.Instance, b.Instance) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.unreported, b.Node)
	r := t.recordOf(n)
	if r.epoch != b.Epoch || !IsSameInstance(r.instance, b.Instance) {
		r = &record{epoch: b.Epoch, instance: b.Instance, heard: at, granted: r.granted, confirmed: at}
		t.records[b.Node] = r
	}
	if b.Sequence > r.sequence {
		r.takeBeat(b, at)
	}
	return true
}

// Urgency says how soon a beat's grant is needed.
type Urgency uint8

const (
	// Routine renewals can wait for a log entry that is written anyway.
	Routine Urgency = iota
	// FirstOfTerm renewals have lost part of the lease to the election.
	FirstOfTerm
	// Immediate ones are of a node that has no lease, has missed a renewal, or reports on silent nodes.
	Immediate
)

// UrgencyOf returns how soon the grant for a beat is needed.
func (t *Tracker) UrgencyOf(b *peerv1.Beat, timing Timing, at time.Time) Urgency {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[b.Node]
	switch {
	case b.LastGrant == 0 || len(b.Findings) > 0 || r == nil || at.Sub(r.granted) > timing.UsualLease()/2:
		return Immediate
	case !r.granted.After(t.termBegan):
		return FirstOfTerm
	}
	return Routine
}

// Grant notes that leases may begin with beats that were heard at one time. It must precede the answer, which is given at another.
func (t *Tracker) Grant(beats []*peerv1.Beat, timing Timing, heard, answered time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range beats {
		r := t.records[b.Node]
		if r == nil || !heard.After(r.granted) {
			continue
		}
		if b.LastGrant != 0 {
			t.noteLeaseLeft(timing.Lease - answered.Sub(t.lastLeaseBegan(r, timing)))
		}
		r.granted, r.inquiry, r.delayedInquiry = heard, nil, nil
	}
}

// lastLeaseBegan estimates when the lease began that a node holds. One of an earlier term is taken to be half a renewal older than
// that term's last entry.
func (t *Tracker) lastLeaseBegan(r *record, timing Timing) time.Time {
	switch {
	case !r.echoed.IsZero():
		return r.echoed
	case r.granted.After(t.termBegan):
		return r.granted
	}
	return t.beforeTerm.Add(-timing.Lease / 5)
}

func (t *Tracker) noteLeaseLeft(left time.Duration) {
	if t.leastLease == nil || left < *t.leastLease {
		t.leastLease = new(max(0, left))
	}
}

// SilentNodes returns the nodes that are up and were not heard for a lease. The map must not be changed.
func (t *Tracker) SilentNodes() map[uint32]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.silent
}

// UnavailableNodes returns the nodes on which nothing new is placed, and a number that changes with them. The map must not be changed.
func (t *Tracker) UnavailableNodes() (nodes map[uint32]bool, version uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unavailable, t.unavailableChanges
}

// IsMassOutage reports whether so many nodes are overdue, or just were, that silence alone decides nothing about any.
func (t *Tracker) IsMassOutage() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isMassOutage
}

// SilenceOf returns for how long a node was not heard in this term.
func (t *Tracker) SilenceOf(n *apiv1.Node, at time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Sub(t.recordOf(n).heard)
}

// GrantAge returns how long ago the newest lease that a node can have began.
func (t *Tracker) GrantAge(n *apiv1.Node, at time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Sub(t.recordOf(n).granted)
}

// Reported returns what a node says of an attempt that prepares. It is nil if the node is silent, because nothing starts without a
// lease. The result must not be changed.
func (t *Tracker) Reported(node, job uint32, fence *apiv1.Fence) *nodev1.ActualAttempt {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[node]
	if r == nil || t.silent[node] || r.actual[job] == nil || !isSameFence(r.actual[job].Fence, fence) {
		return nil
	}
	return r.actual[job]
}

// Activities returns what each node that is not silent has last said of its attempts. The lists must not be changed.
func (t *Tracker) Activities() map[uint32][]*nodev1.Activity {
	t.mu.Lock()
	defer t.mu.Unlock()
	byNode := map[uint32][]*nodev1.Activity{}
	for number, r := range t.records {
		if len(r.activities) > 0 && !t.silent[number] {
			byNode[number] = r.activities
		}
	}
	return byNode
}

// Loads returns the latest sample of each node that sends them.
func (t *Tracker) Loads() []*apiv1.NodeLoad {
	t.mu.Lock()
	defer t.mu.Unlock()
	loads := make([]*apiv1.NodeLoad, 0, len(t.records))
	for number, r := range t.records {
		if r.load != nil {
			loads = append(loads, &apiv1.NodeLoad{
				Node: number, LoadHundredths: r.load.LoadHundredths, FreeMemoryMb: r.load.FreeMemoryMb, AgentUid: r.load.AgentUid,
			})
		}
	}
	return loads
}

// CountSynced counts the nodes that are up, those of them that have synced in this term, and those that have echoed one of its grants.
func (t *Tracker) CountSynced(v *fsm.View) (up, heard, echoed int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for n := range v.Nodes() {
		if !isUp(n) {
			continue
		}
		up++
		r := t.records[n.Number]
		if r != nil && r.sequence != 0 {
			heard++
		}
		if r != nil && !r.echoed.IsZero() {
			echoed++
		}
	}
	return up, heard, echoed
}
