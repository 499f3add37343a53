package liveness

import (
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Survey is the result of one pass over the nodes.
type Survey struct {
	// Overdue counts the nodes that count towards the outage limit, which is Limit.
	Overdue, Limit int
	// Silent counts the nodes that are up and were not heard for a lease. SilentChanged says that the silent or the unreported
	// nodes are others than before.
	Silent        int
	SilentChanged bool
	// LeastLease is the least that was left of a lease at its renewal since the last survey; nil if none was renewed.
	LeastLease *time.Duration
	// Decisions are to be proposed, and Questions to be asked. Each question needs a call of Answer.
	Decisions []Decision
	Questions []Question
	// Unconfirmed are the nodes whose self-fencing cannot be confirmed, because too few of their witnesses answer.
	Unconfirmed []string
	// Extended are the silent nodes whose jobs wait for the end of an extension.
	Extended []string
}

// absentNode is a node that is not Healthy, or is not up.
type absentNode struct {
	*apiv1.Node
	state State
	// silence is the time since it was heard, lastSign the time to report for that, and echoed as in record.
	silence          time.Duration
	lastSign, echoed time.Time
	// hasSelfFencingWork is set if the node has yet to confirm the cleanup of a self-fencing attempt.
	hasSelfFencingWork bool
	// wasExtended is as in inquiry.
	wasExtended bool
	// keepsExtensions is set if asking its witnesses must not revoke them.
	keepsExtensions bool
}

// pass is one survey in progress.
type pass struct {
	Survey
	tracker *Tracker
	view    *fsm.View
	timing  Timing
	at      time.Time

	// absent is in the order of node numbers. returned are suspect nodes that were heard again.
	absent   []*absentNode
	returned []*apiv1.Node
	silent   map[uint32]bool
	decided  map[decisionKey]bool
	// unavailable is as in Tracker.
	unavailable map[uint32]bool
	// missingSinceColdStart counts the unreported nodes that are up and should have reported by now.
	missingSinceColdStart int
	// gangs caches the nodes of attempts, which would otherwise be searched once for each of their absent nodes.
	gangs map[*apiv1.Attempt]map[uint32]bool
}

// Survey classifies the nodes, applies the outage limit, and chooses what to propose and to ask.
func (t *Tracker) Survey(v *fsm.View, at time.Time) Survey {
	p := &pass{
		tracker: t, view: v, timing: TimingOf(v), at: at,
		silent: map[uint32]bool{}, unavailable: map[uint32]bool{}, decided: map[decisionKey]bool{}, gangs: map[*apiv1.Attempt]map[uint32]bool{},
	}
	maps.DeleteFunc(t.postponed, func(_ decisionKey, until time.Time) bool { return !at.Before(until) })
	if records.OpenRestore(v) != nil {
		t.lastRestoring = at
	}
	p.classify()
	isMassOutage := p.applyOutageLimit()
	mayStillPoll := t.polling.findUnfenceable(p)
	p.publish(isMassOutage)
	p.clearSuspects()
	p.recordOutage()
	for _, n := range p.absent {
		switch {
		case !isMassOutage:
			p.consultWitnesses(n, mayStillPoll[n.Number])
			p.chooseCommands(n)
			p.concludeDelayedWork(n)
		case t.hasOutlastedPause(p.timing, at) && !mayStillPoll[n.Number]:
			p.recoverInMassOutage(n)
			if p.hasEnoughWitnesses(n.Node) {
				p.concludeDelayedWork(n)
			}
		}
	}
	p.reviewAttempts()
	return p.Survey
}

// classify finds the state of each node by the clock.
func (p *pass) classify() {
	t := p.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	p.LeastLease, t.leastLease = t.leastLease, nil
	for n := range p.view.Nodes() {
		if pools.IsOff(n) && len(n.Owners) == 0 {
			continue
		}
		r := t.recordOf(n)
		state, silence := r.stateByTime(p.timing, p.at), p.at.Sub(r.heard)
		if isUp(n) && n.Suspect && silence <= p.timing.Lease && r.heard.After(t.termBegan) {
			p.returned = append(p.returned, n)
		}
		if isUp(n) && (silence > p.timing.Lease || t.unreported[n.Number]) {
			p.unavailable[n.Number] = true
		}
		if isUp(n) && t.unreported[n.Number] && silence >= p.timing.FirstReportDue() {
			p.missingSinceColdStart++
		}
		if isUp(n) && state == Healthy {
			continue
		}
		if isUp(n) && silence > p.timing.Lease {
			p.silent[n.Number] = true
		}
		// A node that has just joined for the first time has had no grant in this term, and yet has missed nothing.
		isOverdue := silence > p.timing.Overdue() || p.at.Sub(r.confirmed) > p.timing.Lease
		if isUp(n) && isOverdue {
			p.Overdue++
		}
		absent := &absentNode{Node: n, state: state, silence: silence, lastSign: r.heard, echoed: r.echoed}
		if r.heard.Equal(t.termBegan) {
			absent.lastSign = t.beforeTerm
		}
		p.absent = append(p.absent, absent)
	}
}

// applyOutageLimit reports whether so many nodes are overdue, or just were, that the fault is probably not theirs. Nodes that are on
// their way back get a lease and a fence window more.
func (p *pass) applyOutageLimit() (isMassOutage bool) {
	for _, n := range p.absent {
		n.hasSelfFencingWork = hasSelfFencingWork(p.view, n.Node)
		if !isUp(n.Node) && n.LostOnSilence && n.hasSelfFencingWork {
			p.Overdue++ // It may be alive.
		}
	}
	p.Overdue += p.tracker.polling.countListedDownNodes(p)
	p.Limit = int(p.view.LostLimit())
	isRecent := func() bool { return p.at.Sub(p.tracker.lastOverLimit) < p.timing.confirmAfter() }
	if !isRecent() {
		p.tracker.massOutageBegan = p.at
	}
	if p.Overdue > p.Limit {
		p.tracker.lastOverLimit = p.at
	}
	return isRecent()
}

// publish makes the silent nodes known to the planner and the launch barrier.
func (p *pass) publish(isMassOutage bool) {
	t := p.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	p.Silent, p.SilentChanged = len(p.silent), !maps.Equal(p.silent, t.silent) || !maps.Equal(p.unavailable, t.unavailable)
	if p.SilentChanged {
		t.unavailableChanges++
	}
	t.silent, t.unavailable, t.isMassOutage = p.silent, p.unavailable, isMassOutage
}

func hasSelfFencingWork(v *fsm.View, n *apiv1.Node) bool {
	for a := range v.NodeAttempts(n.Number) {
		if selfFences(v, a) {
			return true
		}
	}
	return false
}

func selfFences(v *fsm.View, a *apiv1.Attempt) bool {
	return v.Job(a.JobId).GetSpec().GetAutomaticRecovery()
}

// isLiveOn is IsLiveOn with the survey's cache.
func (p *pass) isLiveOn(a *apiv1.Attempt, node uint32) bool {
	if !IsLive(a) || slices.Contains(a.Membership.GetVacant(), node) {
		return false
	}
	if p.gangs[a] == nil {
		p.gangs[a] = map[uint32]bool{}
		for _, group := range a.Placement.GetGroups() {
			for _, number := range group.Nodes {
				p.gangs[a][number] = true
			}
		}
	}
	return p.gangs[a][node]
}
