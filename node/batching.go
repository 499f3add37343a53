package node

import "time"

// How long after an action its result is worth waiting for with a Sync; see package contact.
const (
	// actionWindow is for preparing, starting and cleaning up. What takes longer waits for a prolog, an epilog or a file system.
	actionWindow = 100 * time.Millisecond
	// shortTaskWindow is for the end of tasks that were just executed.
	shortTaskWindow = 20 * time.Millisecond
)

// newsExpectedFor returns how much longer work on the node is likely to produce something that the controllers wait for.
func (a *Agent) newsExpectedFor() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.control.hasNewOrders {
		return actionWindow // the work loop is about to look at them
	}
	var until time.Duration
	for _, order := range a.control.desired {
		if at := a.attempts[keyOf(order.GetJob().GetId(), order.GetFence())]; at != nil {
			until = max(until, at.newsExpectedUntil())
		}
	}
	return max(0, until-a.boot())
}

// newsExpectedUntil is on the boot-time clock; 0 if the attempt has no work under way. Agent.mu is held.
func (at *attempt) newsExpectedUntil() time.Duration {
	if at.reaping {
		return at.reapingSince + actionWindow
	}
	var until time.Duration
	for _, s := range at.steps {
		until = max(until, s.newsExpectedUntil())
	}
	return until
}

func (s *step) newsExpectedUntil() time.Duration {
	switch {
	case s.reported, s.phase == PhasePrepared, s.failure != nil:
		return 0
	case s.phase == PhaseRunning:
		return s.orderedAt + shortTaskWindow
	default:
		return s.orderedAt + actionWindow
	}
}
