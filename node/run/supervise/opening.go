package supervise

import (
	"sync/atomic"
	"time"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// openingInterval is how often a preparing supervisor looks how far its output files are.
const openingInterval = time.Second

// opening is the progress of opening the tasks' files, which takes minutes if thousands of tasks share a directory.
type opening struct {
	// isActive and files are written by the thread that prepares.
	isActive atomic.Bool
	files    atomic.Uint32

	// These belong to the supervisor's loop.
	next   <-chan time.Time
	isSlow bool
}

// due returns a channel for the next look; nil after the preparation.
func (o *opening) due(phase supervisorv1.Phase) <-chan time.Time {
	if phase != supervisorv1.Phase_PHASE_UNSPECIFIED {
		return nil
	}
	if o.next == nil {
		o.next = time.After(openingInterval)
	}
	return o.next
}

// told returns StepState.opened_files.
func (o *opening) told() *uint32 {
	if !o.isSlow {
		return nil
	}
	return new(o.files.Load())
}

// tellOpening sends the only states that have no phase.
func (s *supervisor) tellOpening() {
	s.opening.next = nil
	if s.opening.isActive.Load() {
		s.opening.isSlow = true
		s.server.tell(s.state())
		for _, held := range s.held { // The agent takes in no state while it waits for an answer.
			s.answer(held.to, held.id, held.error)
		}
		s.held = nil
	}
}
