package node

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/internal/supervisors"
	"github.com/muster-hpc/muster/node/run"
)

// armForce arranges that a step which should be over by then is ended without its supervisor's help. a.mu is held.
func (a *Agent) armForce(s *step, after time.Duration) {
	if s.force != nil {
		s.force.Stop()
	}
	s.force = time.AfterFunc(after, func() { a.forceEnd(s) })
}

// forceEnd kills the supervisor of a step that should be over and is not: it hangs or was stopped. The step is then
// concluded, which kills what is left of its processes. It is done again until the step is over.
func (a *Agent) forceEnd(s *step) {
	a.mu.Lock()
	if a.stopped || s.phase.over() || s.dir == "" || a.handover.Superseded() {
		a.mu.Unlock()
		return
	}
	s.forced = true
	a.armForce(s, forceAgain)
	a.mu.Unlock()
	_, noResult := run.ReadResult(s.dir)
	killed, err := supervisors.Kill(s.dir)
	switch {
	case err != nil:
		a.log.Error("a supervisor that did not end its step in time could not be killed", "step", label(s.key, s.id), "err", err)
	case noResult == nil: // it had ended its step by itself
		a.log.Debug("a step finished before it had to be killed", "step", label(s.key, s.id), "killed", killed)
	case killed > 0:
		a.log.Error("a supervisor did not stop its step in time; killing it and the step's processes", "step", label(s.key, s.id),
			"killed", killed)
	default:
		a.log.Warn("an overdue step has neither supervisor nor result; killing its processes", "step", label(s.key, s.id))
	}
}

// armDeadline arranges that a step is ended when a deadline has passed. a.mu is held.
func (a *Agent) armDeadline(s *step, deadline time.Duration) {
	if s.force != nil {
		s.force.Stop()
	}
	s.force = time.AfterFunc(max(0, deadline-a.boot())+deadlineSlack, func() { a.deadlineOver(s) })
}

// deadlineOver ends a step that should have stopped itself, unless its supervisor answers that it has found a later deadline while the agent
// was silent.
func (a *Agent) deadlineOver(s *step) {
	a.mu.Lock()
	handle, delay := s.handle, s.fenceDelay()
	if _, shared := a.handover.SharedLease(); shared != 0 && shared+delay > a.boot() { // a lease keeper has moved it while this agent hung
		if !a.stopped && !s.phase.over() {
			a.armDeadline(s, shared+delay)
		}
		a.mu.Unlock()
		return
	}
	a.mu.Unlock()
	if handle != nil {
		ctx, cancel := context.WithTimeout(context.Background(), deadlineSlack)
		err := handle.Ping(ctx)
		cancel()
		later := time.Duration(handle.State().GetWitnessedBootNs())
		if err == nil && later > a.boot() {
			a.mu.Lock()
			defer a.mu.Unlock()
			if !a.stopped && !s.phase.over() {
				a.armDeadline(s, later)
			}
			if delay > 0 {
				return // The node's own deadline has passed, which is final.
			}
			if _, ok := a.lease.ExtendDeadline(later); ok {
				a.extender.WorkChanged() // The agent asks again from here on.
			}
			return
		}
	}
	a.forceEnd(s)
}
