package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file carries out what the packages trainings and resumes find.

const severalTrainingsMessage = "the script seems to run several trainings, and may pass one the checkpoint of another; " +
	`start each with its own srun and "$@", or let each find its own checkpoint`

// stepsDecideOutcome reports whether an attempt's script has succeeded, and a failed training can still fail it.
func stepsDecideOutcome(v *View, a *apiv1.Attempt) bool {
	return v.Level() >= level.TrainingSteps && trainings.DecidesOutcome(v.Job(a.JobId).Spec) &&
		v.Step(a.JobId, a.Number, BatchStep).GetState() == apiv1.StepState_STEP_STATE_COMPLETED
}

// awaitLastSteps ends the steps that have outlasted their script, and reports whether there are any. srun hears of an
// exit before the controllers do, so a script's end can overtake the failure of its training.
func (m *Machine) awaitLastSteps(a *apiv1.Attempt) bool {
	live := slices.Collect(m.s.LiveSteps(a.JobId, a.Number))
	for _, step := range live {
		if !step.Ending {
			m.orderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, "")
		}
	}
	return len(live) > 0
}

// warnOfFailedLastStep is for an attempt whose steps have all ended. It returns the attempt.
func (m *Machine) warnOfFailedLastStep(a *apiv1.Attempt) *apiv1.Attempt {
	if m.s.Level() < level.TrainingSteps || a.FinalState != jobCompleted {
		return a
	}
	if spec := m.s.Job(a.JobId).Spec; trainings.IsScript(spec) && policy.ResponseTo(spec, policy.FailedStep) == policy.Warn {
		a, _ = failForTraining(m.tx(), a, ending{})
	}
	last := m.s.LastStep(a.JobId, a.Number)
	if !trainings.HasFailed(last) || last.Divergence != nil || m.s.Job(a.JobId).Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return a
	}
	return m.warn(a, apiv1.AttemptWarning_KIND_FAILED_STEP, fmt.Sprintf("the script exited with 0, but its last step, "+
		"%d.%d, failed; if that should fail the job, pass on the exit code of its srun", a.JobId, last.Id))
}

// skipStaleStages is for an attempt that is ending or has ended.
func skipStaleStages(tx txn.Tx, a *apiv1.Attempt) {
	if a.FinalState != jobCompleted {
		ledger.SkipStale(tx, tx.State.Job(a.JobId), slices.Concat(trainings.ListStaleStages(tx.View(), a)...))
	}
}

// noteTraining records training with the steps that run, and compares its first steps with the resume point.
func (m *Machine) noteTraining(a *apiv1.Attempt, p *logv1.Progressed) {
	// HasTrained is never set below level.TrainingSteps.
	if !p.HasTrained || a.GetState() != attemptRunning || groupSizeOf(m.s.Job(a.JobId)) > 0 {
		return
	}
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		progress := m.advanceProgress(step.Progress, p.Step)
		// A report can be a minute late, and then be about the script's own training, or that of an earlier step.
		isOlderSign := m.s.Level() >= level.EarlierTrainings && p.LastTime != nil && records.Later(step.StartTime, p.LastTime)
		if step.Id != BatchStep && step.StartTime != nil && progress != step.Progress && !isOlderSign {
			next := state.CopyStep(step)
			next.Progress, next.Revision = progress, m.rev
			m.s.PutStep(next)
		}
	}
	if len(p.FirstSteps) > 0 && (a.FirstTrainingStep == 0 || a.FirstTrainingStep == p.FirstSteps[0]) {
		a = m.noteFirstStep(a, p.FirstSteps[0], resumes.CompareReported(&m.s.View, a, p.FirstSteps))
		if bad := resumes.JudgeLoadedSave(&m.s.View, a, p.FirstSteps, ledger.IsRejected); bad != nil {
			isTrial := m.s.Level() >= level.SoundResumes && m.endHopelessTraining(a, policy.LoadedBadSave, trainings.Divergence{Output: bad})
			if !isTrial {
				m.endForBadOutput(m.s.Attempt(a.JobId, a.Number), policy.LoadedBadSave, bad)
			}
			return
		}
		m.holdIfStartedOver(a, resumes.JudgeFirstStep(&m.s.View, a))
	}
}

// endLastingDivergence is for an attempt, which may be nil, of which a node has reported steps or a warning. The two
// can come in either order.
func (m *Machine) endLastingDivergence(a *apiv1.Attempt) {
	if a.GetState() != attemptRunning {
		return
	}
	bad := resumes.JudgeLastingDivergence(&m.s.View, a)
	if bad == nil {
		if bad = resumes.JudgeOnlyNaN(&m.s.View, a); bad != nil && (a.HasSaved || resumes.HasBegunWithNaNSinceDivergence(&m.s.View, a)) {
			// No restart gets a trial away from a save that Muster may not move.
			isStuck := checkpoint.IsFound(m.s.Ledger(a.JobId))
			if !isStuck || !m.endHopelessTraining(a, policy.NaNLoss, trainings.Divergence{Output: bad}) {
				m.endForBadOutput(m.blameLoadedSave(m.s.Attempt(a.JobId, a.Number), bad), policy.NaNLoss, bad)
			}
		}
		return
	}
	// The diagnosis goes by this warning. It is missing if the attempt before has got no further than this one.
	a = m.warn(a, apiv1.AttemptWarning_KIND_RESUMED_LATER, bad.Message)
	if !m.endHopelessTraining(a, policy.LoadedBadSave, trainings.Divergence{Output: bad}) {
		m.endForBadOutput(a, policy.LoadedBadSave, bad)
	}
}

// noteSave takes in an entry that an attempt has added to the ledger.
func (m *Machine) noteSave(a *apiv1.Attempt, saved *apiv1.Checkpoint) {
	isComplete := saved.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	isOwn := saved.Fence.GetAttempt() == a.Number && !saved.Excluded && saved.ModifyTime.GetSeconds() >= a.StartTime.GetSeconds()
	if m.s.Level() < level.VerifiedResumes || !isComplete || !isOwn {
		return
	}
	m.watch(a).hearSave(saved.ModifyTime, saved.Step)
	a = m.s.Attempt(a.JobId, a.Number)
	if mismatch := resumes.CompareSaved(&m.s.View, a, saved); mismatch != nil {
		a = m.noteFirstStep(a, saved.Step, mismatch)
	}
	if !a.HasSaved {
		m.changeAttempt(a, func(a *apiv1.Attempt) { a.HasSaved = true })
	}
	skipSavesOfDroppedTrials(m.tx(), a) // A save may be found after its step was killed.
	noteRecovery(m, a.JobId, a.Number)
	m.holdIfStartedOver(m.s.Attempt(a.JobId, a.Number), resumes.JudgeSave(&m.s.View, a, saved))
}

// noteFirstStep records where a program has begun, and returns the attempt. mismatch may be nil.
func (m *Machine) noteFirstStep(a *apiv1.Attempt, step uint64, mismatch *apiv1.AttemptWarning) *apiv1.Attempt {
	if a.FirstTrainingStep == 0 {
		a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.FirstTrainingStep = step })
	}
	if mismatch == nil {
		return a
	}
	return m.warn(a, mismatch.Kind, mismatch.Message)
}

// holdIfCheckpointIsLost holds the job instead of starting an attempt, if the attempt's resume point calls for that.
func (m *Machine) holdIfCheckpointIsLost(starting *apiv1.Attempt) bool {
	if m.s.Level() < level.VerifiedResumes {
		return false
	}
	if reason := resumes.DescribeUnmovableSave(&m.s.View, starting); reason != "" {
		a, _ := permit.Action(m.tx(), starting, policy.LoadedBadSave, "its program would load a save that was rejected")
		m.holdForCheckpoint(a, "its newest save must not be loaded", reason)
		return true
	}
	reason := resumes.ReasonToHold(&m.s.View, starting, unfetchedLocal(&m.s.View, starting))
	if reason == "" {
		return false
	}
	if policy.Applies(m.s.Job(starting.JobId).Spec) && !resumes.IsRollingBack(&m.s.View, starting) {
		stored, mayHold := permit.Action(m.tx(), starting, policy.LostSaves, "it had saved, and no save was left that it could load")
		if starting.Findings = stored.Findings; !mayHold {
			return false
		}
	}
	m.holdForCheckpoint(m.s.Attempt(starting.JobId, starting.Number), "the checkpoint to resume from was lost", reason)
	return true
}

// holdIfStartedOver ends a running attempt and holds its job, unless the reason is empty.
func (m *Machine) holdIfStartedOver(a *apiv1.Attempt, reason string) {
	const cause = "its program has started over"
	if reason == "" || a.State != attemptRunning {
		return
	}
	if a, mayHold := permit.Action(m.tx(), a, policy.LostSaves, cause); mayHold {
		m.holdForCheckpoint(m.orderKill(a, &apiv1.SignalOrder{Full: true}), cause, reason) // At SIGTERM it would save.
	}
}

// holdForCheckpoint ends an attempt and holds its job. After a release, the job starts with the saves that there are.
func (m *Machine) holdForCheckpoint(a *apiv1.Attempt, cause, reason string) {
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.LackedCheckpoint = true })
	m.finishAttempt(a, ending{class: classRequeued, sentence: cause, hold: true})
	m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) {
		s.Sentence = reason
		m.noteHeldByMuster(s)
	})
}
