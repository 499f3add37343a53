package failures

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// A job that fails from its newest checkpoint and then trains from an older one may only have outlasted an outage. So
// it is stopped, and tries the newest once more:
//
//	keeps failing --> OLDER --trains--> NEWEST_AGAIN --fails--> SKIPPED --saves--> the newest stays skipped
//	                    | fails              | trains              | fails at its start
//	                    +--------------------+---------------------+--> the job goes on from the newest

const (
	trialOlder       = apiv1.CheckpointTrial_PHASE_OLDER
	trialNewestAgain = apiv1.CheckpointTrial_PHASE_NEWEST_AGAIN
	trialSkipped     = apiv1.CheckpointTrial_PHASE_SKIPPED
)

func (m *Manager) setTrial(job uint32, trial *apiv1.CheckpointTrial) {
	m.ChangeJob(m.State.Job(job), func(s *apiv1.JobStatus) { s.CheckpointTrial = trial })
}

// advanceTrial follows the diagnosis of a failed attempt.
func (m *Manager) advanceTrial(a *apiv1.Attempt, c diagnosis.Case, d *apiv1.Diagnosis) {
	if m.State.Level() < level.OutlastedOutages {
		return
	}
	skips := d.Remedy == apiv1.Diagnosis_REMEDY_SKIP_CHECKPOINT
	hasLostNode := d.Remedy == apiv1.Diagnosis_REMEDY_REPLACE_FAILED || d.BlamesByOutput
	olderFailsToo := c.Trial.GetPhase() != trialNewestAgain && c.FailedAtStart && !hasLostNode
	switch {
	case skips && (c.ResumedLocally || c.HasDiverged): // A local checkpoint is gone now, and no outage makes a loss NaN.
		m.setTrial(a.JobId, nil)
	case skips && c.Trial == nil:
		m.setTrial(a.JobId, &apiv1.CheckpointTrial{Phase: trialOlder, Step: c.SavedStep, Attempt: a.Number})
	case skips:
		m.setTrial(a.JobId, &apiv1.CheckpointTrial{Phase: trialSkipped, Step: c.SavedStep, Attempt: a.Number})
	case c.Trial != nil && c.HasDiverged: // What that has skipped must stay skipped.
		m.setTrial(a.JobId, nil)
	case c.Trial != nil && (olderFailsToo || d.Action == records.ActionHold):
		m.abandonTrial(m.State.Job(a.JobId))
	}
}

func (m *Manager) abandonTrial(job *apiv1.Job) {
	ledger.ReturnTo(m.Tx, job, job.Status.CheckpointTrial.Step)
	m.setTrial(job.Id, nil)
}

// reviewTrial follows the progress of an attempt.
func (m *Manager) reviewTrial(a *apiv1.Attempt) {
	job := m.State.Job(a.JobId)
	trial := job.Status.CheckpointTrial
	if trial == nil {
		return
	}
	if a.Number <= trial.Attempt {
		if trial.Phase == trialNewestAgain { // The run from the older checkpoint may save while it is stopped.
			ledger.ReturnTo(m.Tx, job, trial.Step)
		}
		return
	}
	savedStep, hasSaved := diagnosis.LastSavedStep(m.View(), a)
	hasCaughtUp := savedStep >= trial.Step || a.FinalState == records.JobCompleted
	isLastAttempt := a.State != records.AttemptRunning && a.FinalState != records.JobPending
	isPastStart := diagnosis.IsPastStart(m.View(), a)
	// An attempt with a notice is left to save and end as the notice says.
	mayStop := a.State != records.AttemptRunning || records.NoticeOf(a) == nil && !suspension.Holds(a.Suspension)
	switch {
	case hasCaughtUp, trial.Phase == trialSkipped && hasSaved, trial.Phase == trialNewestAgain && isPastStart:
		m.setTrial(job.Id, nil)
	case trial.Phase == trialOlder && isLastAttempt: // Another job may continue its run.
		m.abandonTrial(job)
	case trial.Phase == trialOlder && isPastStart && mayStop:
		m.retryNewest(a, trial.Step)
	}
}

// retryNewest stops the run from the older checkpoint.
func (m *Manager) retryNewest(a *apiv1.Attempt, step uint64) {
	before := m.State.Job(a.JobId).Status
	if a.State == records.AttemptRunning {
		message := fmt.Sprintf("it runs from an older checkpoint, but an outage may just have ended, so step %d is tried again", step)
		m.Attempts.Finish(a, outcome.Ending{Class: records.ClassRequeued, Message: message, IsRestart: true})
	}
	job := m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
		s.CheckpointTrial = &apiv1.CheckpointTrial{Phase: trialNewestAgain, Step: step, Attempt: a.Number}
		s.Streak, s.StalledRestarts = before.Streak, before.StalledRestarts // A new streak could go on for ever.
	})
	ledger.ReturnTo(m.Tx, job, step)
}
