package liveness

import (
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// State is a node's liveness as the leader sees it.
type State uint8

const (
	// Healthy nodes renew their leases in time and echo their grants.
	Healthy State = iota
	// Overdue nodes have missed a renewal, or do not receive their grants. They count towards the outage limit, as do all further states.
	Overdue
	// Silent nodes were not heard for a lease. They get no new work, and the other nodes of their jobs probe them.
	Silent
	// Extended nodes have no lease, but their witnesses have extended their deadline, or have yet to say. Their jobs are left alone.
	Extended
	// Expired nodes were granted nothing for a lease, a fence window and a margin. It is not known yet that they have self-fenced.
	Expired
	// SelfFenced nodes are past their deadline for certain: nothing of a self-fencing job runs there.
	SelfFenced
)

// recentBeats is how many beats of a node are remembered to recognise the grant that it echoes.
const recentBeats = 8

// record is what this term has heard of one instance of a node. Times are those at which beats were received; the node counts its
// lease from the earlier time at which it sent them.
type record struct {
	epoch    uint32
	instance *apiv1.Instance
	// sequence is that of the newest beat; 0 before the first.
	sequence uint64
	// heard is the newest beat or join.
	heard time.Time
	// granted is the newest beat that was acknowledged.
	//
	// Invariant: no lease of any instance of the node began later.
	granted time.Time
	// confirmed is the newest beat whose grant the node echoed, or the join of a new instance.
	confirmed time.Time
	// echoed is the same, but never a join; zero before the first echo.
	echoed time.Time
	// selfFencedAt is when the node last became SelfFenced. powerFenced is when a call of the power fence last returned.
	selfFencedAt, powerFenced time.Time

	recent     [recentBeats]beatTime
	nextRecent int

	// These are from the newest beat. actual has the attempts that prepare, by job. witnesses is nil for an agent that knows of none.
	actual     map[uint32]*nodev1.ActualAttempt
	findings   []*nodev1.PeerFinding
	load       *apiv1.NodeLoad
	activities []*nodev1.Activity
	witnesses  *nodev1.WitnessReport
	// olderAgentSince is when the beats began to lack a report of witnesses.
	olderAgentSince time.Time

	// inquiry is nil until the witnesses are asked. A grant discards it.
	inquiry *inquiry
	// delayedInquiry is the same for attempts with a fence delay.
	delayedInquiry *inquiry
}

type beatTime struct {
	sequence uint64
	at       time.Time
}

// stateByTime returns the state that follows from the clock alone.
func (r *record) stateByTime(timing Timing, at time.Time) State {
	switch {
	case at.Sub(r.granted) >= timing.confirmAfter():
		return Expired
	case at.Sub(r.heard) > timing.Lease:
		return Silent
	case at.Sub(r.heard) > timing.Overdue() || at.Sub(r.confirmed) > timing.Lease:
		return Overdue
	}
	return Healthy
}

// takeBeat takes in a beat that is newer than all before.
func (r *record) takeBeat(b *peerv1.Beat, at time.Time) {
	if b.Witnesses == nil && (r.witnesses != nil || r.sequence == 0) {
		r.olderAgentSince = at
	}
	r.sequence, r.heard, r.findings, r.load, r.witnesses = b.Sequence, at, b.Findings, b.Load, b.Witnesses
	r.activities = b.Activities
	for _, recent := range r.recent {
		if recent.sequence != 0 && recent.sequence == b.LastGrant {
			r.confirmed, r.echoed = later(r.confirmed, recent.at), later(r.echoed, recent.at)
		}
	}
	r.recent[r.nextRecent] = beatTime{b.Sequence, at}
	r.nextRecent = (r.nextRecent + 1) % recentBeats
	r.actual = nil
	for _, a := range b.Actual {
		if r.actual == nil {
			r.actual = map[uint32]*nodev1.ActualAttempt{}
		}
		if old := r.actual[a.JobId]; old == nil || isEarlierPlacement(old.Fence, a.Fence) { // Only the newest one can prepare.
			r.actual[a.JobId] = a
		}
	}
}

// findingAbout returns whether this node reached another node of an attempt, and whether it has tried. r may be nil.
func (r *record) findingAbout(n *apiv1.Node, a *apiv1.Attempt) (reached, known bool) {
	if r == nil {
		return false, false
	}
	for _, f := range r.findings {
		if f.Node == n.Number && f.Epoch == n.Epoch && f.JobId == a.JobId && isSameFence(f.Fence, a.Fence) {
			return f.Reached, true
		}
	}
	return false, false
}

func isEarlierPlacement(a, b *apiv1.Fence) bool {
	return a.GetAttempt() < b.GetAttempt() || a.GetAttempt() == b.GetAttempt() && a.GetPlacement() < b.GetPlacement()
}

func isSameFence(a, b *apiv1.Fence) bool {
	return a.GetIncarnation() == b.GetIncarnation() && a.GetAttempt() == b.GetAttempt() && a.GetPlacement() == b.GetPlacement()
}

// IsSameInstance reports whether two instances are the same agent directory in the same boot.
func IsSameInstance(a, b *apiv1.Instance) bool {
	return a.GetBootId() == b.GetBootId() && a.GetNonce() == b.GetNonce()
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
