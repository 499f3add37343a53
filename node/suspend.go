package node

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/run"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// halt is how far a step is suspended.
type halt struct {
	// wanted: its processes are to stand still. untold: the supervisor has yet to hear whether they are. done: it has stopped them.
	wanted, untold, done bool
	// stood is for how long they were stopped in suspensions that are over.
	stood time.Duration
}

// tellHalt has the supervisor stop the processes or let them go on, if that is ordered. One that is too old for it refuses: its step shares the CPUs
// then, which is better than a job that waits for ever.
func (a *Agent) tellHalt(ctx context.Context, s *step, handle *run.Handle) {
	a.mu.Lock()
	h := s.halt
	a.mu.Unlock()
	if !h.untold {
		return
	}
	state, err := handle.Suspend(ctx, h.wanted)
	if !a.told(s, "suspend or resume", err) && !refused(err) {
		_ = handle.Close() // a new connection is told again
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.halt.stood = time.Duration(state.GetSuspendedNs())
	if s.halt.wanted == h.wanted {
		s.halt.untold, s.halt.done = false, h.wanted
	}
	if a.attempts[s.key].noticeWarning(s) != nil { // Its time did not stand still.
		s.newLimit = true
		s.kick.Notify()
	}
	a.work.Notify()
}

// noteSuspendedBefore keeps for how long an attempt was suspended before a step of it starts; from then on the supervisor counts. a.mu is held.
func (a *Agent) noteSuspendedBefore(s *step, order *nodev1.DesiredAttempt) {
	if order.GetSuspension().GetBeforeMs() != s.record.GetOrder().GetSuspension().GetBeforeMs() {
		s.record.Order.Suspension = order.GetSuspension()
		a.saveStep(s)
	}
}
