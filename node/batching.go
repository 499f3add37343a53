package node

import (
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/reconcile"
)

// A Sync waits for work on the node while that work keeps producing results; see package contact.
const (
	// quietGap is the silence after which the work is taken to wait for something slow: a prolog, a file system, the user's program.
	quietGap = 25 * time.Millisecond
	// actionWindow is how long after an order its work is waited for at all.
	actionWindow = 500 * time.Millisecond
)

// newsExpectedFor returns how much longer work on the node is likely to produce something that the controllers wait for.
func (a *Agent) newsExpectedFor() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts.open() {
		if at.hasUnacknowledgedStepEnd() {
			return 0 // The job's next srun needs the step's resources, and is about to ask for them.
		}
	}
	if a.control.hasNewOrders {
		return quietGap // the work loop is about to look at them
	}
	now := a.boot()
	for _, at := range a.attempts.open() {
		if at.hasWorkOrderedAfter(now - actionWindow) {
			return max(0, a.touchedAt+quietGap-now)
		}
	}
	return 0
}

// hasUnacknowledgedStepEnd reports whether the end of a step other than the batch script is in the journal. Agent.mu is held.
func (at *attempt) hasUnacknowledgedStepEnd() bool {
	for _, s := range at.steps {
		if s.id != environ.BatchStep && s.report != 0 && s.settled == 0 {
			return true
		}
	}
	return false
}

// hasWorkOrderedAfter reports whether the attempt is being cleaned up, or a step is being prepared or run, by an order that the agent
// carried out after a time on the boot-time clock. Agent.mu is held.
func (at *attempt) hasWorkOrderedAfter(since time.Duration) bool {
	if at.reaping {
		return at.reapingSince > since
	}
	for _, s := range at.steps {
		waitsForControllers := s.reported || s.phase == reconcile.PhasePrepared || s.failure != nil
		if !waitsForControllers && s.orderedAt > since {
			return true
		}
	}
	return false
}
