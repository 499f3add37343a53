package failures

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A diagnosis that replaces a suspect, goes back a checkpoint or pauses is a guess. This file follows the job's next
// runs to see whether the remedy has worked. It looks when they report progress, save or end, and at
// JobStatus.review_time, because a program may report nothing. Below feature level 11 nothing is followed.

// QueueRemedyReview has an attempt reviewed at the end of the command, if a remedy depends on it.
func (m *Manager) QueueRemedyReview(a *apiv1.Attempt) {
	if m.State.Job(a.JobId).Status.ReviewTime != nil || drills.FindUnjudged(m.View(), a) != nil {
		m.QueueReview(a)
	}
}

// ScheduleRemedyReview answers the leader's review. The intervals grow with the run, which may have to last for days.
func (m *Manager) ScheduleRemedyReview(a *apiv1.Attempt) {
	job := m.State.Job(a.JobId)
	if job.Status.ReviewTime == nil || a.State != records.AttemptRunning {
		return
	}
	m.QueueRemedyReview(a)
	longestS := int64(m.State.Settings().ProgressAfterS)
	intervalS := min(longestS, max(1, longestS/20, records.RanS(a, m.Now())/10))
	m.ChangeJob(job, func(s *apiv1.JobStatus) { s.ReviewTime = &timestamppb.Timestamp{Seconds: m.Now().Seconds + intervalS} })
}

// reviewRemedies draws the conclusions from how far an attempt, which may be nil, has got.
func (m *Manager) reviewRemedies(a *apiv1.Attempt) {
	if a.GetStartTime() == nil || diagnosis.IsOpen(a.Diagnosis) || m.State.Job(a.JobId).Status.ReviewTime == nil {
		return
	}
	m.Blame.JudgeSuspects(a)
	job := m.State.Job(a.JobId)
	isWaitingOutOutage := job.Status.Intervention.GetKind() == records.InterventionFailingStarts
	if isWaitingOutOutage && a.State == records.AttemptRunning && diagnosis.IsPastStart(m.View(), a) {
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Intervention = nil })
	}
	m.reviewTrial(a)
}
