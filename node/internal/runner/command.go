package runner

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// command sends the supervisor everything that is ordered and was not sent.
func (r *Runner) command(ctx context.Context, handle *run.Handle) {
	if r.owner.Phase() == reconcile.PhaseStarting && !r.isEnding() {
		defer r.cfg.Pool.Turn(ctx)()
	}
	// The Owner is asked first: what it has ordered before its answer, the deadline above all, is then part of this round.
	due := r.owner.TakeDue()
	r.mu.Lock()
	deadline, end, wasEndSent, signals := r.deadline, r.end, r.isEndSent, r.signals
	r.isEndSent, r.signals = end != nil, nil
	r.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if deadline > r.sentDeadline {
		if _, err := handle.Extend(ctx, int64(deadline)); r.succeeded("move the deadline", err) {
			r.sentDeadline = deadline
		}
	}
	if end != nil {
		if wasEndSent || !r.deliver(ctx, handle, signals) {
			return
		}
		if _, err := handle.End(ctx, end); !r.succeeded("end", err) {
			_ = handle.Close() // a new connection is told again
		}
		return
	}
	if due.Start != nil {
		r.cfg.Fault("start")
		if _, err := handle.Begin(ctx, due.Start); !r.succeeded("start", err) {
			r.owner.NoteStartFailed()
		}
	}
	if !r.deliver(ctx, handle, signals) {
		return
	}
	r.sendSuspension(ctx, handle)
	r.sendGrace(ctx, handle, due.Limit)
	if due.IsNewTiming {
		_, err := handle.SetTiming(ctx, due.Limit, due.Warnings)
		r.succeeded("change the time limit", err)
	}
}

func (r *Runner) isEnding() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.end != nil
}

// deliver sends signals to the tasks. If it can't, the connection is made again and the rest sent then.
func (r *Runner) deliver(ctx context.Context, handle *run.Handle, signals []*apiv1.SignalOrder) bool {
	for i, signal := range signals {
		var err error
		if text := signal.GetNotification(); text != "" {
			_, err = handle.Notify(ctx, signal.GetOrdinal(), text)
		} else {
			_, err = handle.Deliver(ctx, signalOf(signal, r.id))
		}
		if !r.succeeded("signal", err) && !IsRefused(err) {
			r.mu.Lock()
			r.signals = append(signals[i:], r.signals...) // the supervisor knows which ones it has delivered
			r.mu.Unlock()
			_ = handle.Close()
			return false
		}
	}
	return true
}

// sendSuspension has the supervisor stop or continue the processes, if that is ordered. One that is too old for it refuses: its step
// shares the CPUs then, which is better than a job that waits for ever.
func (r *Runner) sendSuspension(ctx context.Context, handle *run.Handle) {
	r.mu.Lock()
	isPending, isWanted := r.isSuspensionPending, r.suspension.IsWanted
	r.mu.Unlock()
	if !isPending {
		return
	}
	state, err := handle.Suspend(ctx, isWanted)
	if !r.succeeded("suspend or resume", err) && !IsRefused(err) {
		_ = handle.Close() // a new connection is told again
		return
	}
	r.mu.Lock()
	r.suspension.Total = time.Duration(state.GetSuspendedNs())
	if r.suspension.IsWanted == isWanted {
		r.isSuspensionPending, r.suspension.IsDone = false, isWanted
	}
	r.mu.Unlock()
	r.owner.NoteSuspension()
}

// sendGrace tells the supervisor of the grace period, if that is ordered. limit is the step's time limit.
func (r *Runner) sendGrace(ctx context.Context, handle *run.Handle, limit time.Duration) {
	r.mu.Lock()
	ordered := r.grace
	r.mu.Unlock()
	if !ordered.isPending || !r.isRunning {
		return
	}
	order := r.step.Order
	grace := notice.Grace(ordered.notice, order.GetJob().GetSpec(), order.GetSteps()[0].GetStep(), r.id == environ.BatchStep, clustertime.Now())
	_, err := handle.AnnounceGrace(ctx, grace)
	if IsRefused(err) {
		err = nil
		if grace.GetSignal() == supervisorv1.GraceSignal_GRACE_SIGNAL_ALWAYS {
			_, err = handle.SetTiming(ctx, limit, []*supervisorv1.Warning{graceWarning(ordered.notice)})
		}
	}
	if !r.succeeded("announce the grace period", err) && !IsRefused(err) {
		_ = handle.Close() // a new connection is told again
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.grace == ordered {
		r.grace.isPending = false
	}
}

// succeeded logs why a supervisor did not do what it was told; true if it did. A connection that ended is made again, and the
// supervisor then told again what still holds.
func (r *Runner) succeeded(what string, err error) bool {
	if err != nil && !errors.Is(err, context.Canceled) {
		r.cfg.Log.Warn("a supervisor request failed", "step", r.label, "what", what, "err", err)
	}
	return err == nil
}

// IsRefused reports whether a supervisor has refused a request, as one does that is older than the request.
func IsRefused(err error) bool {
	var r *run.Refused
	return errors.As(err, &r)
}
