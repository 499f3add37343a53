package srun

import (
	"cmp"
	"context"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/follow"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// sayQueued is after how long srun says that its job waits. An idle cluster starts the job sooner.
const sayQueued = 300 * time.Millisecond

// allocate submits the job, waits for its nodes and runs the program there.
func (r *run) allocate(ctx context.Context, cluster session.Cluster) int {
	r.runProgram(ctx, "prolog", r.prolog, nil)
	id, stored, ok := request.Allocation.Send(ctx, r.s, cluster, r.submission())
	if !ok {
		return request.ErrorCode(r.s)
	}
	r.trace.Mark("submitted")
	q := &queue{run: r, cluster: cluster, id: id, stored: stored, since: r.s.Now()}
	return q.serve(ctx)
}

// queue follows srun's own job through its attempts.
type queue struct {
	run     *run
	cluster session.Cluster
	id      uint32
	stored  *apiv1.Revision // of the submission
	since   time.Time       // when it was submitted
	said    bool            // that the job waits
	// impatient: the time of --immediate is over, which was said.
	impatient bool
}

// serve waits for each attempt and attaches to it, until one has run or the job has ended.
func (q *queue) serve(ctx context.Context) int {
	r := q.run
	for attempt, step := uint32(1), q.soon(ctx); ; attempt, step = attempt+1, nil {
		if step == nil {
			job, err := q.await(ctx, func(s *apiv1.JobStatus) bool {
				return s.GetAttempt() >= attempt && s.GetState() != apiv1.JobState_JOB_STATE_PENDING
			})
			if err != nil {
				return r.lost(err)
			}
			r.trace.Mark("allocated")
			status := job.GetStatus()
			attempt = status.GetAttempt()
			if value.Ended(status.GetState()) && (attempt == 0 || status.GetStartTime() == nil) {
				return q.over(job)
			}
			q.allocated()
			step, err = q.cluster.Jobs().GetStep(ctx, &apiv1.GetStepRequest{JobId: q.id, StepId: 0, Attempt: attempt})
			if err != nil {
				submit.Explain(r.s, "Unable to run the job step", err)
				return request.ErrorCode(r.s)
			}
		}
		r.trace.Mark("step known")
		r.trace.At("committed: placement", step.GetStep().GetCreateTime().AsTime())
		outcome, err := r.follow(ctx, q.cluster, step, true)
		if err != nil {
			r.runProgram(ctx, "epilog", r.epilog, step.GetStep())
			return r.lost(err)
		}
		if len(outcome.Exits) > 0 || outcome.Step.GetStartTime() != nil || outcome.Step.GetState() == apiv1.StepState_STEP_STATE_CANCELLED && q.finalSoon(ctx) {
			if q.again(ctx, attempt, outcome.Step) {
				continue
			}
			r.runProgram(ctx, "epilog", r.epilog, step.GetStep())
			return outcome.ExitCode
		}
		// The attempt ended before its program ran: the job waits for other nodes.
	}
}

// allocated says that the job has its nodes, if it was said that it waits.
func (q *queue) allocated() {
	if q.said {
		q.run.s.Line("job %d has been allocated resources", q.id)
		q.said = false
	}
}

// again tells whether the job begins again after an attempt, and says so. If its step has run only one that asked for it does (--on-failure).
func (q *queue) again(ctx context.Context, attempt uint32, step *apiv1.Step) bool {
	unstarted := step.GetStartTime() == nil && (step.GetEnding() || step.GetState() > apiv1.StepState_STEP_STATE_RUNNING)
	if !q.run.spec.GetRequeue() && !unstarted {
		return false
	}
	job, err := follow.Until(ctx, q.cluster, q.id, func(job *apiv1.Job) bool {
		status := job.GetStatus()
		return value.Ended(status.GetState()) || status.GetAttempt() > attempt || status.GetState() == apiv1.JobState_JOB_STATE_PENDING
	})
	if err != nil || value.Ended(job.GetStatus().GetState()) && job.GetStatus().GetAttempt() == attempt {
		return false
	}
	q.run.s.Line("%s", recovery.Again(q.id, job.GetStatus().GetSentence()))
	return true
}

// soon returns the first attempt's step if the job gets its nodes at once, as on an idle cluster; nil if it waits, or has
// ended. It saves opening a watch.
func (q *queue) soon(ctx context.Context) *apiv1.GetStepResponse {
	step, err := q.cluster.Jobs().GetStep(ctx, &apiv1.GetStepRequest{
		JobId: q.id, StepId: 0, Attempt: 1, WaitBeginMs: uint32(sayQueued / time.Millisecond),
		Read: &apiv1.ReadOptions{AtLeast: q.stored}, // A linearizable read would cost a log entry while the placement is committed.
	})
	if err != nil {
		return nil // whatever is wrong, the watch finds out
	}
	return step
}

// finalSoon tells whether the job has ended, so that no further attempt comes.
func (q *queue) finalSoon(ctx context.Context) bool {
	answer, err := q.cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: q.id})
	return err == nil && (value.Ended(answer.GetJob().GetStatus().GetState()) || answer.GetJob().GetStatus().GetCompleting())
}

// over says why a job ended without having run.
func (q *queue) over(job *apiv1.Job) int {
	s := q.run.s
	if q.impatient {
		return request.BusyCode(s)
	}
	if job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_CANCELLED {
		s.Line("Job allocation %d has been revoked", q.id)
		s.Line("Force Terminated JobId=%d", q.id)
		return request.ErrorCode(s)
	}
	sentence := cmp.Or(job.GetStatus().GetSentence(), "it ended as "+value.StateOf(job.GetStatus()).Word+" before its program ran")
	s.Errorf("Job allocation %d has been revoked: %s", q.id, sentence)
	return request.ErrorCode(s)
}

// await returns the job once it has ended, or has come so far.
func (q *queue) await(ctx context.Context, far func(*apiv1.JobStatus) bool) (*apiv1.Job, error) {
	r := q.run
	jobs := make(chan *apiv1.Job)
	watchCtx, cancel := context.WithCancel(ctx)
	watched := make(chan error, 1)
	go func() { watched <- follow.Job(watchCtx, q.cluster, q.id, jobs) }()
	limit, stop := r.patience()
	defer stop()
	defer func() {
		cancel()
		for range jobs { // closed when the watch has ended
		}
	}()
	saidDown := false
	timer := time.NewTimer(max(0, sayQueued-r.s.Now().Sub(q.since)))
	defer timer.Stop()
	for {
		select {
		case job, ok := <-jobs:
			if !ok {
				return nil, <-watched
			}
			status := job.GetStatus()
			if value.Ended(status.GetState()) || far(status) {
				return job, nil
			}
			if status.GetReason() == apiv1.WaitReason_WAIT_REASON_PARTITION_DOWN && !saidDown && !r.options.Has("quiet") {
				saidDown = true
				r.s.Line("Requested partition configuration not available now: partition %s is in DOWN state", status.GetPartition())
			}
		case <-timer.C:
			if !q.said && !r.options.Has("quiet") {
				r.s.Line("job %d queued and waiting for resources", q.id)
			}
			q.said = !r.options.Has("quiet")
		case <-limit:
			limit = nil
			r.s.Errorf("Unable to allocate resources: Requested nodes are busy")
			q.impatient = true
			q.revoke(ctx)
		case heard := <-r.heard:
			if ends(heard) {
				q.revoke(ctx)
			}
		}
	}
}

// revoke cancels the waiting job; the watch then shows its end.
func (q *queue) revoke(ctx context.Context) {
	_, err := q.cluster.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{
		RequestId: q.run.s.RequestID(), Filter: &apiv1.JobFilter{JobIds: []uint32{q.id}},
	})
	if err != nil {
		submit.Explain(q.run.s, "Unable to cancel the job", err)
	}
}
