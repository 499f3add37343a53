package liveness

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// An attempt without automatic recovery self-fences one fence delay after its node's deadline. Until then its supervisors may still
// obtain an extension, so a node that is SelfFenced proves nothing about it. The leader asks the witnesses anew once the delay is over.
// It revokes nothing: a node that reaches its witnesses keeps such work for ever.

// concludeDelayedWork ends the attempts that have self-fenced on a node after their fence delay, and then confirms their cleanup.
func (p *pass) concludeDelayedWork(n *absentNode) {
	if n.silence < p.timing.confirmAfter() {
		return
	}
	for a := range p.view.NodeAttempts(n.Number) {
		delay := provableDelay(p.view, a, n.Node)
		if delay == 0 || !p.hasOutlastedDelay(n, delay) {
			continue
		}
		switch {
		case !p.isLiveOn(a, n.Number):
			if !p.tracker.awaitsPowerFence(p.view, n.Node, p.at) {
				p.confirmCleanup(n, a)
			}
		case isRunning(a):
			p.endAttempt(n, a, apiv1.FailureClass_FAILURE_CLASS_HARDWARE,
				fmt.Sprintf("node %s did not respond for %v, and the job's tasks on it have self-fenced", n.Spec.Name, n.silence.Round(time.Second)))
		}
	}
}

// provableDelay returns an attempt's fence delay on a node as the leader counts it, or 0 if time cannot prove the attempt dead there. A
// node without witnesses keeps such work running, because it cannot tell an outage of the controllers from being cut off.
func provableDelay(v *fsm.View, a *apiv1.Attempt, n *apiv1.Node) time.Duration {
	if mayPollPeers(n) || hasStaleWitnesses(v, n) {
		return 0
	}
	return allowForSlowClock(records.FenceDelayOn(a, n))
}

// hasOutlastedDelay reports whether the witnesses have shown that a node's last deadline was over for a delay when they were asked.
// It begins the next round of questions when that one could show it.
func (p *pass) hasOutlastedDelay(n *absentNode, delay time.Duration) bool {
	p.tracker.mu.Lock()
	defer p.tracker.mu.Unlock()
	r := p.tracker.records[n.Number]
	// Counting from the last beat also covers the extensions by former witnesses, which had ended when the node confirmed their successors.
	deadline := later(r.granted, r.heard).Add(p.timing.confirmAfter())
	if p.at.Before(deadline) {
		return false
	}
	if r.delayedInquiry == nil { // The first round is early, so that the wait for a witness that has rebooted begins early.
		r.delayedInquiry = &inquiry{forgetfulSince: map[uint32]epochTime{}}
		p.sendQuestions(n, r.delayedInquiry, false)
	}
	i := r.delayedInquiry
	found := p.weigh(n.Node, i)
	if found.isComplete {
		deadline = later(deadline, found.endsBy)
	}
	due := deadline.Add(delay)
	wasAskedWhenDue := i.round.askedAt.After(due)
	if wasAskedWhenDue && found.isComplete {
		return true
	}
	if found.isComplete || i.round.open == 0 {
		i.wasIncomplete = wasAskedWhenDue
	}
	if i.wasIncomplete && !slices.Contains(p.Unconfirmed, n.Spec.Name) {
		p.Unconfirmed = append(p.Unconfirmed, n.Spec.Name)
	}
	mayRepeat := i.round.open == 0 && p.at.Sub(i.round.askedAt) >= p.timing.FenceWindow
	if p.at.After(due) && (found.isComplete || mayRepeat) {
		p.sendQuestions(n, i, false)
	}
	return false
}

// mayYetSelfFence reports whether the end of a fence delay may still take an attempt off a silent node, so that no person is needed yet.
func (p *pass) mayYetSelfFence(a *apiv1.Attempt, n *apiv1.Node) bool {
	delay := provableDelay(p.view, a, n)
	lastExtension := p.timing.confirmAfter() + p.timing.extension()
	return delay > 0 && p.tracker.SilenceOf(n, p.at) < lastExtension+delay+p.patienceWithSilence(a)
}
