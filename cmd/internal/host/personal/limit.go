package personal

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// Slurm is asked for the time limit, which may change, after a tenth of the time that is left, within these bounds.
	minLimitPoll, maxLimitPoll = 2 * time.Second, time.Minute
	// limitSlack is by how much a job's limit may miss the allocation's. A notice ends the job before either.
	limitSlack = shutdownTime / 2
)

// timeLimit follows the end of the allocation.
type timeLimit struct {
	slurmJob string
	// notice is Options.Notice, and signalLead the time of the script's --signal.
	notice, signalLead time.Duration
	// end is in seconds since 1970.
	end atomic.Int64
}

func (l *timeLimit) left() time.Duration { return time.Until(time.Unix(l.end.Load(), 0)) }

func (l *timeLimit) refresh(ctx context.Context) {
	if left, err := askTimeLeft(ctx, l.slurmJob); err == nil {
		l.end.Store(time.Now().Add(left).Unix())
	}
	l.end.CompareAndSwap(0, time.Now().Add(forever).Unix())
}

// lead returns how long before the end of an allocation the notice comes. It must precede the script's signal, or an
// exit on that signal would count as the end of the run.
func (l *timeLimit) lead(total time.Duration) time.Duration {
	lead := min(l.notice, total/2)
	if l.signalLead == 0 {
		return lead
	}
	return max(lead, l.signalLead+shutdownTime)
}

func (l *timeLimit) awaitNotice(ctx context.Context) (isDue bool) {
	for began := time.Now(); ; l.refresh(ctx) {
		untilNotice := l.left() - l.lead(time.Since(began)+l.left())
		if untilNotice <= 0 {
			return true
		}
		if !wake.Sleep(ctx, min(untilNotice, max(minLimitPoll, min(untilNotice/10, maxLimitPoll)))) {
			return false
		}
	}
}

// alignTimeLimit lets the script's job end with the allocation, or some time beyond. Programs plan their last save by
// $SLURM_JOB_END_TIME and squeue. The elements of an array keep their own limits.
func (w *watcher) alignTimeLimit(ctx context.Context, job *apiv1.Job, beyond time.Duration) {
	limit := w.limit.left() + beyond
	if job == nil || job.Spec.Array != "" || limit < shutdownTime {
		return
	}
	if isRunning(job) {
		limit += time.Since(job.Status.StartTime.AsTime())
	}
	if limit > forever/2 {
		limit = math.MaxUint32 * time.Second
	}
	if (limit - time.Duration(job.Status.TimeLimitS)*time.Second).Abs() > limitSlack {
		change := &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: uint32(limit / time.Second)}
		_ = w.updateJob(ctx, &apiv1.UpdateJobRequest{Change: change}) // The job may have ended. Otherwise the next look repeats it.
	}
}
