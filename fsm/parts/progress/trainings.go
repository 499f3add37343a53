package progress

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file carries out what the packages trainings and resumes find.

// SeveralTrainingsMessage warns of a script whose trainings cannot be told apart.
const SeveralTrainingsMessage = "the script seems to run several trainings, and may pass one the checkpoint of another; " +
	`start each with its own srun and "$@", or let each find its own checkpoint`

// noteTraining records training with the steps that run, and compares its first steps with the resume point.
func (m *Manager) noteTraining(a *apiv1.Attempt, p *logv1.Progressed) {
	// HasTrained is never set below level.TrainingSteps.
	if !p.HasTrained || a.GetState() != records.AttemptRunning || records.GroupSizeOf(m.State.Job(a.JobId)) > 0 {
		return
	}
	for _, step := range slices.Collect(records.WithoutServices(m.View(), m.State.LiveSteps(a.JobId, a.Number))) {
		progress := m.advanceProgress(step.Progress, p.Step)
		// A report can be a minute late, and then be about the script's own training, or that of an earlier step.
		isOlderSign := m.State.Level() >= level.EarlierTrainings && p.LastTime != nil && records.Later(step.StartTime, p.LastTime)
		if step.Id != state.BatchStep && step.StartTime != nil && progress != step.Progress && !isOlderSign {
			next := state.CopyStep(step)
			next.Progress, next.Revision = progress, m.Revision
			m.State.PutStep(next)
		}
	}
	if len(p.FirstSteps) > 0 && (a.FirstTrainingStep == 0 || a.FirstTrainingStep == p.FirstSteps[0]) {
		a = m.noteFirstStep(a, p.FirstSteps[0], resumes.CompareReported(m.View(), a, p.FirstSteps))
		if bad := resumes.JudgeLoadedSave(m.View(), a, p.FirstSteps, ledger.IsRejected); bad != nil {
			isTrial := m.State.Level() >= level.SoundResumes && m.endHopelessTraining(a, policy.LoadedBadSave, trainings.Divergence{Output: bad})
			if !isTrial {
				m.endForBadOutput(m.State.Attempt(a.JobId, a.Number), policy.LoadedBadSave, bad)
			}
			return
		}
		m.holdIfStartedOver(a, resumes.JudgeFirstStep(m.View(), a))
	}
}

// endLastingDivergence is for an attempt, which may be nil, of which a node has reported steps or a warning. The two
// can come in either order.
func (m *Manager) endLastingDivergence(a *apiv1.Attempt) {
	if a.GetState() != records.AttemptRunning {
		return
	}
	bad := resumes.JudgeLastingDivergence(m.View(), a)
	if bad == nil {
		if bad = resumes.JudgeOnlyNaN(m.View(), a); bad != nil && (a.HasSaved || resumes.HasBegunWithNaNSinceDivergence(m.View(), a)) {
			// No restart gets a trial away from a save that Muster may not move.
			isStuck := checkpoint.IsFound(m.State.Ledger(a.JobId))
			if !isStuck || !m.endHopelessTraining(a, policy.NaNLoss, trainings.Divergence{Output: bad}) {
				m.endForBadOutput(m.Outcome.BlameLoadedSave(m.State.Attempt(a.JobId, a.Number), bad), policy.NaNLoss, bad)
			}
		}
		return
	}
	// The diagnosis goes by this warning. It is missing if the attempt before has got no further than this one.
	a = m.Notices.Warn(a, apiv1.AttemptWarning_KIND_RESUMED_LATER, bad.Message)
	if !m.endHopelessTraining(a, policy.LoadedBadSave, trainings.Divergence{Output: bad}) {
		m.endForBadOutput(a, policy.LoadedBadSave, bad)
	}
}

// noteSave takes in an entry that an attempt has added to the ledger.
func (m *Manager) noteSave(a *apiv1.Attempt, saved *apiv1.Checkpoint) {
	isComplete := saved.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	isOwn := saved.Fence.GetAttempt() == a.Number && !saved.Excluded && saved.ModifyTime.GetSeconds() >= a.StartTime.GetSeconds()
	if m.State.Level() < level.VerifiedResumes || !isComplete || !isOwn {
		return
	}
	m.watch(a).hearSave(saved.ModifyTime, saved.Step)
	a = m.State.Attempt(a.JobId, a.Number)
	if mismatch := cmp.Or(resumes.CompareSaved(m.View(), a, saved), resumes.CompareSavedByRole(m.View(), a, saved)); mismatch != nil {
		a = m.noteFirstStep(a, saved.Step, mismatch)
	}
	if !a.HasSaved {
		m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.HasSaved = true })
	}
	skipSavesOfDroppedTrials(m.Tx, a) // A save may be found after its step was killed.
	m.noteRecovery(a.JobId, a.Number)
	m.holdIfStartedOver(m.State.Attempt(a.JobId, a.Number), resumes.JudgeSave(m.View(), a, saved))
}

// noteFirstStep records where a program has begun, and returns the attempt. mismatch may be nil.
func (m *Manager) noteFirstStep(a *apiv1.Attempt, step uint64, mismatch *apiv1.AttemptWarning) *apiv1.Attempt {
	if a.FirstTrainingStep == 0 {
		a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.FirstTrainingStep = step })
	}
	if mismatch == nil {
		return a
	}
	return m.Notices.Warn(a, mismatch.Kind, mismatch.Message)
}

// HoldIfCheckpointIsLost holds the job instead of starting an attempt, if the attempt's resume point calls for that.
func (m *Manager) HoldIfCheckpointIsLost(starting *apiv1.Attempt) bool {
	if m.State.Level() < level.VerifiedResumes {
		return false
	}
	if reason := resumes.DescribeUnmovableSave(m.View(), starting); reason != "" {
		a, _ := permit.Action(m.Tx, starting, policy.LoadedBadSave, "its program would load a save that was rejected")
		m.holdForCheckpoint(a, "its newest save must not be loaded", reason)
		return true
	}
	reason := resumes.ReasonToHold(m.View(), starting, unfetchedLocal(m.View(), starting))
	if reason == "" {
		return false
	}
	if policy.Applies(m.State.Job(starting.JobId).Spec) && !resumes.IsRollingBack(m.View(), starting) {
		stored, mayHold := permit.Action(m.Tx, starting, policy.LostSaves, "it had saved, and no save was left that it could load")
		if starting.Findings = stored.Findings; !mayHold {
			return false
		}
	}
	m.holdForCheckpoint(m.State.Attempt(starting.JobId, starting.Number), "the checkpoint to resume from was lost", reason)
	return true
}

// holdIfStartedOver ends a running attempt and holds its job, unless the reason is empty.
func (m *Manager) holdIfStartedOver(a *apiv1.Attempt, reason string) {
	const cause = "its program has started over"
	if reason == "" || a.State != records.AttemptRunning {
		return
	}
	if a, mayHold := permit.Action(m.Tx, a, policy.LostSaves, cause); mayHold {
		m.holdForCheckpoint(m.Notices.OrderKill(a, &apiv1.SignalOrder{Full: true}), cause, reason) // At SIGTERM it would save.
	}
}

// holdForCheckpoint ends an attempt and holds its job. After a release, the job starts with the saves that there are.
func (m *Manager) holdForCheckpoint(a *apiv1.Attempt, cause, reason string) {
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.LackedCheckpoint = true })
	m.Attempts.Finish(a, outcome.Ending{Class: records.ClassRequeued, Message: cause, Hold: true})
	m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
		s.Sentence = reason
		m.NoteHeldByMuster(s)
	})
}
