package store

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/evaluations"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ChangeJob stores a job with a changed status.
func (s *Store) ChangeJob(job *apiv1.Job, change func(*apiv1.JobStatus)) *apiv1.Job {
	next := state.CopyJob(job)
	next.Status = state.CopyJobStatus(job.Status)
	next.Revision = s.Revision
	change(next.Status)
	if next.Status.Reason != job.Status.Reason && next.Status.Obstacle == job.Status.Obstacle {
		next.Status.Obstacle = nil // It belongs to the old reason.
	}
	next.Status.SpecialExit = next.Status.SpecialExit && next.Status.Held != 0
	s.HoldWithoutInputs(job.Status, next.Status)
	showRestoreHold(job.Status, next.Status)
	s.followIntervention(next.Status)
	runs.Follow(next)
	s.forgetEarlierStart(job.Status, next.Status)
	s.restoreTimeLimit(job, next)
	s.showEndingState(next)
	notify.CountInterruption(s.Tx, job, next)
	s.State.PutJob(next)
	s.Observers.JobChanged(job, next)
	notify.JobChanged(s.Tx, job, next)
	return next
}

// ChangeSpec stores a job with a changed specification and status.
func (s *Store) ChangeSpec(job *apiv1.Job, change func(*apiv1.JobSpec, *apiv1.JobStatus)) {
	next := state.CopyJob(job)
	next.Spec, next.Status = state.CopyJobSpec(job.Spec), state.CopyJobStatus(job.Status)
	next.Revision = s.Revision
	change(next.Spec, next.Status)
	evaluations.FollowAccount(s.View(), job, next.Spec)
	if next.Status.TimeLimitS != job.Status.TimeLimitS || next.Spec.TimeLimitS != job.Spec.TimeLimitS {
		next.Status.TimeUsedS = 0 // The new limit is the whole one.
	}
	showRestoreHold(job.Status, next.Status)
	s.followIntervention(next.Status)
	runs.Follow(next)
	s.State.PutJob(next)
	s.Observers.JobChanged(job, next)
	notify.JobChanged(s.Tx, job, next)
	if a := s.State.Attempt(job.Id, job.Status.Attempt); a != nil && a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED {
		s.TouchAttempt(a)
	}
}

// forgetEarlierStart clears the start time of a requeued job that ends without another attempt. Clients would otherwise count the wait
// in the queue as run time. The attempts keep their own times.
func (s *Store) forgetEarlierStart(before, after *apiv1.JobStatus) {
	endsInQueue := before.State == records.JobPending && state.Ended(after.State)
	if endsInQueue && s.State.Level() >= level.EndInQueue {
		after.StartTime, after.Suspension = nil, nil
	}
}

// showEndingState leaves failures out, after which a diagnosis may still restart the job.
func (s *Store) showEndingState(job *apiv1.Job) {
	job.Status.EndingState = apiv1.JobState_JOB_STATE_UNSPECIFIED
	if !job.Status.Completing || job.Status.EndTime == nil || s.State.Level() < level.SlurmRecords {
		return
	}
	switch final := s.LastAttempt(job).GetFinalState(); final {
	case apiv1.JobState_JOB_STATE_CANCELLED, apiv1.JobState_JOB_STATE_COMPLETED, apiv1.JobState_JOB_STATE_TIMEOUT:
		job.Status.EndingState = final
	}
}

// HoldWithoutInputs holds a job that could start, but would get none of its dependencies' outputs. A release lets it run so.
func (s *Store) HoldWithoutInputs(before, status *apiv1.JobStatus) {
	lacksInputs := func(status *apiv1.JobStatus) bool { return status.InputsWithheld && status.Dependency == "" }
	if status.State != records.JobPending || !lacksInputs(status) || lacksInputs(before) {
		return
	}
	status.Held, status.EligibleTime = max(status.Held, records.HeldByUser), nil
	status.Reason = records.StandingReason(status)
	status.Sentence = fmt.Sprintf("held, because the outputs of its dependencies exceed the limit of %d jobs or %d MiB (%d MiB for one aftereval); "+
		"collect them in smaller groups, or release the job to run it without MUSTER_OUTPUTS",
		outputs.MaxInputs, outputs.MaxInputsBytes>>20, blobs.MaxBlobBytes>>20)
	s.NoteHeldByMuster(status)
}

// showRestoreHold keeps the mark and the reason of a hold after a restore in step with the hold itself.
func showRestoreHold(before, status *apiv1.JobStatus) {
	if status.RestoreHold != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED && status.Held != 0 && status.State == records.JobPending && status.Sentence == "" {
		status.Sentence = before.Sentence
	}
	switch {
	case status.RestoreHold == apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED:
	case status.Held == 0:
		status.RestoreHold = apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED
	case status.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER:
		status.Reason = apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE
	}
}

// restoreTimeLimit gives a requeued job its whole time limit back. Otherwise one short gap would shorten all its later attempts.
func (s *Store) restoreTimeLimit(old, job *apiv1.Job) {
	if job.Spec.TimeMinS == 0 || job.Status.TimeUsedS > 0 || job.Status.State != records.JobPending || old.Status.State == records.JobPending {
		return
	}
	partition := s.State.Partition(job.Status.Partition)
	if partition == nil {
		return
	}
	limit := admission.TimeLimitIn(job.Spec, partition)
	if most, _ := quota.JobTime(s.View(), s.State.Sums().SubjectOf(job)); most != 0 {
		limit = min(limit, most)
	}
	job.Status.TimeLimitS = max(job.Status.TimeLimitS, limit)
}

// EndWaiting ends a job that has no nodes.
func (s *Store) EndWaiting(status *apiv1.JobStatus, end apiv1.JobState, message string) {
	status.State, status.Reason, status.Sentence = end, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, message
	status.EndTime, status.Held, status.NotBefore, status.Ahead = s.Now(), 0, nil, false
}
