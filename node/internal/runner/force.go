package runner

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/internal/supervisors"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/workorder"
)

const (
	// forceAgain is the pause before a supervisor is killed again.
	forceAgain = 10 * time.Second
	// DeadlineSlack is how long a supervisor may outlive a fencing deadline. It is short, because the job may restart elsewhere.
	DeadlineSlack = 500 * time.Millisecond
)

// arm replaces the runner's one timer. r.mu is held.
func (r *Runner) arm(after time.Duration, fire func()) {
	if r.timer != nil {
		r.timer.Stop()
	}
	if !r.isStopped {
		r.timer = time.AfterFunc(after, fire)
	}
}

// armDeadline arranges that the step is ended when a deadline has passed. r.mu is held.
func (r *Runner) armDeadline(deadline time.Duration) {
	r.arm(max(0, deadline-r.cfg.Now())+DeadlineSlack, r.enforceDeadline)
}

// enforceDeadline ends a step that should have self-fenced, unless its supervisor answers that it has obtained a later deadline while
// the agent was silent.
func (r *Runner) enforceDeadline() {
	delay := workorder.FenceDelay(r.step.Order)
	r.mu.Lock()
	handle := r.handle
	if _, shared := r.cfg.Handover.SharedLease(); shared != 0 && shared+delay > r.cfg.Now() { // a lease keeper has moved it while this agent hung
		r.armDeadline(shared + delay)
		r.mu.Unlock()
		return
	}
	r.mu.Unlock()
	if handle != nil {
		ctx, cancel := context.WithTimeout(context.Background(), DeadlineSlack)
		err := handle.Ping(ctx)
		cancel()
		if later := time.Duration(handle.State().GetWitnessedBootNs()); err == nil && later > r.cfg.Now() {
			r.mu.Lock()
			r.armDeadline(later)
			r.mu.Unlock()
			if delay == 0 { // Otherwise the node's own deadline has passed, which is final.
				r.cfg.DeadlineExtended(later)
			}
			return
		}
	}
	r.forceEnd()
}

// forceEnd kills the supervisor of a step that should be over and is not: it hangs or was stopped. The step is then
// concluded, which kills what is left of its processes. It is done again until the step is over.
func (r *Runner) forceEnd() {
	r.mu.Lock()
	if r.isStopped || r.cfg.Handover.Superseded() {
		r.mu.Unlock()
		return
	}
	r.wasForced = true
	r.arm(forceAgain, r.forceEnd)
	r.mu.Unlock()
	_, noResult := run.ReadResult(r.step.Dir)
	killed, err := supervisors.Kill(r.step.Dir)
	switch {
	case err != nil:
		r.cfg.Log.Error("a supervisor that did not end its step in time could not be killed", "step", r.label, "err", err)
	case noResult == nil: // it had ended its step by itself
		r.cfg.Log.Debug("a step finished before it had to be killed", "step", r.label, "killed", killed)
	case killed > 0:
		r.cfg.Log.Error("a supervisor did not stop its step in time; killing it and the step's processes", "step", r.label,
			"killed", killed)
	default:
		r.cfg.Log.Warn("an overdue step has neither supervisor nor result; killing its processes", "step", r.label)
	}
}
