package runner

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	// commandTimeout bounds one request to a supervisor.
	commandTimeout = 10 * time.Second
	// attachRetry is the pause before a supervisor that lives but does not answer is tried again.
	attachRetry = 500 * time.Millisecond
	// concludeTimeout bounds one search for the processes of a step without supervisor; it is repeated until none is left.
	concludeTimeout = 10 * time.Second
	// logAgain is the pause before the log says again why a step is not over.
	logAgain = time.Minute
)

// Follow speaks with the supervisor until the step is over and reported, or ctx ends. handle is nil if the step is adopted. If the
// supervisor is gone, processes that sleep in the kernel are waited for until stuckAfter.
func (r *Runner) Follow(ctx context.Context, handle *run.Handle, ping PingTimeouts, stuckAfter time.Duration) {
	live := &liveness{timeouts: ping, now: r.cfg.Now}
	for {
		if handle == nil {
			var err error
			if handle, err = run.Attach(ctx, r.step.Dir); errors.Is(err, run.ErrGone) {
				r.conclude(ctx, stuckAfter)
				return
			} else if err != nil {
				if ctx.Err() == nil {
					r.cfg.Log.Warn("a supervisor does not answer", "step", r.label, "err", err)
				}
				if !wake.Sleep(ctx, attachRetry) {
					return
				}
				continue
			}
		}
		isOver := r.listen(ctx, handle, live)
		r.setHandle(nil)
		if ctx.Err() != nil || isOver {
			_ = handle.Close() // nothing depends on how a connection ends
			return
		}
		r.cfg.Log.Warn("the connection to a supervisor ended", "step", r.label, "err", handle.Err())
		_ = handle.Close()
		handle = nil
	}
}

// setHandle has the end and the deadline sent again over a new connection.
func (r *Runner) setHandle(handle *run.Handle) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handle, r.isEndSent, r.sentDeadline = handle, false, 0
}

// listen takes in the supervisor's states and sends it what is ordered; true when the step is over and reported.
func (r *Runner) listen(ctx context.Context, handle *run.Handle, live *liveness) (isOver bool) {
	r.setHandle(handle)
	r.Wake()
	beat := time.NewTimer(max(0, live.untilNextPing()))
	defer beat.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-beat.C:
			r.checkLiveness(ctx, handle, live)
			beat.Reset(max(live.timeouts.Interval/8, live.untilNextPing()))
		case state, ok := <-handle.Events():
			if !ok {
				return false
			}
			live.noteHeard()
			r.observe(state)
			if !r.owner.Observe(state) {
				continue
			}
			r.cfg.Fault("ended")
			if ctx.Err() != nil || !r.finish(ctx, state) {
				return false
			}
			r.cfg.Fault("dismiss")
			r.dismiss(ctx, handle)
			return true
		case <-r.wake:
			r.command(ctx, handle)
		}
	}
}

// observe comes before the Owner's, so that no suspension is ordered before the present one is known.
func (r *Runner) observe(state *supervisorv1.StepState) {
	r.logState(state)
	if r.isRunning || state.GetPhase() != supervisorv1.Phase_PHASE_RUNNING {
		return
	}
	r.isRunning = true
	r.mu.Lock()
	defer r.mu.Unlock()
	isSuspended := state.GetSuspended() // by an earlier agent
	r.suspension = Suspension{IsWanted: isSuspended, IsDone: isSuspended, Total: time.Duration(state.GetSuspendedNs())}
	if r.grace.isPending {
		r.Wake()
	}
}

// finish hands the step's end to the Owner.
func (r *Runner) finish(ctx context.Context, state *supervisorv1.StepState) bool {
	r.logState(state)
	if r.hangMessage != "" && len(state.GetStuck()) == 0 && state.GetStartBootNs() == 0 { // nobody but run.Conclude has told its end
		state = proto.CloneOf(state)
		state.Sentence = r.hangMessage
	}
	return r.owner.Finish(ctx, state)
}

// dismiss frees the supervisor of a step whose end is in the journal, and returns it to the pool.
func (r *Runner) dismiss(ctx context.Context, handle *run.Handle) {
	dismissCtx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if err := handle.Dismiss(dismissCtx); err != nil {
		if ctx.Err() == nil && !errors.Is(err, run.ErrClosed) {
			r.cfg.Log.Warn("cannot dismiss a supervisor; it will exit on its own", "step", r.label, "err", err)
		}
		return
	}
	if !r.WasForced() { // A SIGKILL that is on its way must not hit another step.
		r.cfg.Pool.Reclaim(dismissCtx, handle)
	}
}

// logState logs what the administrator of the node should know of a step: that the deadline ended it, and why its end does
// not come to an end, again every minute while that lasts.
func (r *Runner) logState(state *supervisorv1.StepState) {
	if state.GetDeadline() && !r.hasLoggedFence {
		r.hasLoggedFence, r.lastMessage = true, state.GetSentence()
		r.cfg.Log.Warn("a step was stopped because the lease was not renewed until its deadline", "step", r.label)
	}
	message := state.GetSentence()
	fresh := message != r.lastMessage
	r.lastMessage = message
	if state.GetPhase() != supervisorv1.Phase_PHASE_ENDING || message == "" {
		r.loggedAt = 0 // what it says before its end is for the user
		return
	}
	if fresh || r.loggedAt != 0 && r.cfg.Now()-r.loggedAt >= logAgain {
		r.loggedAt = r.cfg.Now()
		r.cfg.Log.Warn("a step is still terminating", "step", r.label, "why", message, "dir", r.step.Dir)
	}
}

// conclude finds out how a step ended that has no supervisor.
func (r *Runner) conclude(ctx context.Context, stuckAfter time.Duration) {
	if r.step.IsAdopted && neverLaunched(r.step.Dir) {
		r.Stop() // The directory may be prepared again.
		if err := os.RemoveAll(r.step.Dir); err != nil {
			r.cfg.Log.Error("the directory of a step that was not prepared to the end could not be removed", "dir", r.step.Dir, "err", err)
		}
		r.owner.Discard()
		return
	}
	for began := r.cfg.Now(); ; {
		end := run.Conclude
		if r.cfg.Now()-began >= stuckAfter {
			end = run.Abandon
		}
		concludeCtx, cancel := context.WithTimeout(ctx, concludeTimeout)
		state, err := end(concludeCtx, r.step.Dir)
		cancel()
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			r.finish(ctx, state)
			return
		}
		r.cfg.Log.Error("the end of a step without supervisor could not be settled; tried again", "step", r.label, "err", err)
		if !wake.Sleep(ctx, attachRetry) {
			return
		}
	}
}

// neverLaunched reports whether a step was left by an agent that was killed while it prepared the step.
func neverLaunched(dir string) bool {
	_, started := run.ReadStarted(dir)
	_, result := run.ReadResult(dir)
	return errors.Is(started, fs.ErrNotExist) && errors.Is(result, fs.ErrNotExist)
}
