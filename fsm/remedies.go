package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A diagnosis that replaces a suspect, goes back a checkpoint or pauses is a guess. This file follows the job's next
// runs to see whether the remedy has worked. It looks when they report progress, save or end, and at
// JobStatus.review_time, because a program may report nothing. Below feature level 11 nothing is followed.

// followRemedies keeps the review time in step with a changed status.
func followRemedies(v *View, s *apiv1.JobStatus) {
	hasSuspects := slices.ContainsFunc(s.AvoidedNodes, hasSuspicion)
	if hasSuspects && (s.Held != 0 || s.StorageFailures > 0) { // What ends such a wait may also be what cures the job.
		closeSuspicions(s, hasSuspicion)
		hasSuspects = false
	}
	if s.Completing { // The next attempt is reviewed from its start.
		s.ReviewTime = nil
	}
	if hasSuspects || s.CheckpointTrial != nil || s.Intervention.GetKind() == interventionFailingStarts {
		s.ReviewTime = cmp.Or(s.ReviewTime, v.Now())
	} else {
		s.ReviewTime = nil
	}
}

// queueRemedyReview has an attempt reviewed at the end of the command, if a remedy depends on it.
func (m *Machine) queueRemedyReview(a *apiv1.Attempt) {
	if m.s.Job(a.JobId).Status.ReviewTime != nil || drills.FindUnjudged(&m.s.View, a) != nil {
		m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
	}
}

// scheduleRemedyReview answers the leader's review. The intervals grow with the run, which may have to last for days.
func (m *Machine) scheduleRemedyReview(a *apiv1.Attempt) {
	job := m.s.Job(a.JobId)
	if job.Status.ReviewTime == nil || a.State != attemptRunning {
		return
	}
	m.queueRemedyReview(a)
	longestS := int64(m.s.Settings().ProgressAfterS)
	intervalS := min(longestS, max(1, longestS/20, ranS(a, m.now())/10))
	m.changeJob(job, func(s *apiv1.JobStatus) { s.ReviewTime = &timestamppb.Timestamp{Seconds: m.now().Seconds + intervalS} })
}

// reviewRemedies draws the conclusions from how far an attempt, which may be nil, has got.
func (m *Machine) reviewRemedies(a *apiv1.Attempt) {
	if a.GetStartTime() == nil || diagnosis.IsOpen(a.Diagnosis) || m.s.Job(a.JobId).Status.ReviewTime == nil {
		return
	}
	m.judgeSuspects(a)
	job := m.s.Job(a.JobId)
	isWaitingOutOutage := job.Status.Intervention.GetKind() == interventionFailingStarts
	if isWaitingOutOutage && a.State == attemptRunning && diagnosis.IsPastStart(&m.s.View, a) {
		m.changeJob(job, func(s *apiv1.JobStatus) { s.Intervention = nil })
	}
	m.reviewTrial(a)
}

// forgetRemedies is for the status of a job that restarts on request: its next run shows nothing about earlier failures.
func forgetRemedies(clusterLevel uint32, s *apiv1.JobStatus, r *apiv1.RequestedRestart) {
	closeSuspicions(s, hasSuspicion)
	hasNewCode := restarts.ChangesCode(r.Pending)
	if hasNewCode || r.FromStep != nil { // The restart itself then decides which checkpoints are skipped.
		s.CheckpointTrial = nil
	}
	if hasNewCode && clusterLevel >= level.OutlastedOutages {
		s.OldCodeAttempt = s.Attempt
	}
}
