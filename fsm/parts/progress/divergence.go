package progress

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/notices"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file draws the conclusions from a checkpoint's weights and from a finite loss. Neither is reported below level.SampledWeights.

// noteFiniteLoss takes in the last finite loss of an attempt, which may be nil.
func (m *Manager) noteFiniteLoss(a *apiv1.Attempt, loss *apiv1.FiniteLoss) {
	if a == nil || loss.GetTime().CheckValid() != nil || loss.Step == a.FiniteLoss.GetStep() {
		return
	}
	ledger.MarkSound(m.Tx, m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.FiniteLoss = loss }))
}

// noteWeights follows the entry of a checkpoint. An attempt that has saved NaN weights gets a warning, and fails under --auto-resume.
func (m *Manager) noteWeights(e *apiv1.Checkpoint) {
	a := m.State.Attempt(e.JobId, e.Fence.GetAttempt())
	if a == nil {
		return
	}
	ledger.MarkSound(m.Tx, a)
	isOwn := ledger.IsSavedBy(a, e)
	mayBeOwn := isOwn || e.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNCERTAIN && !e.Excluded
	if !ledger.HasDiverged(e) || !mayBeOwn || a.DivergedStep != nil {
		return
	}
	message := outcome.DescribeDivergence(e)
	// From here on it is like a NaN in the output, which also puts the local checkpoints since the last finite loss in doubt.
	bad := &apiv1.BadOutput{GoodStep: a.FiniteLoss.GetStep(), GoodTime: a.FiniteLoss.GetTime(), Message: message}
	// A found save cannot be set aside. But a program that trained on would delete its sound saves, and end with NaN.
	job, mayReject := m.State.Job(a.JobId), isOwn && (e.FoundDirectory == "" || m.State.Level() >= level.SoundResumes)
	isRejected := mayReject && ledger.RejectsNaN(job, a)
	if isRejected && m.endHopelessTraining(a, policy.NaNWeights, trainings.Divergence{Output: bad, Save: e}) {
		return
	}
	if isRejected || mayReject && !policy.Acts(job.Spec, policy.NaNWeights) {
		a, _ = permit.Action(m.Tx, a, policy.NaNWeights, message)
	}
	if isOwn {
		a = m.ChangeAttempt(m.State.Attempt(a.JobId, a.Number), func(a *apiv1.Attempt) { a.DivergedStep = new(e.Step) })
	}
	if !policy.Watches(job.Spec, policy.NaNWeights) {
		return
	}
	if !isRejected {
		m.Notices.Warn(a, apiv1.AttemptWarning_KIND_DIVERGED_WEIGHTS, fmt.Sprintf("%s; see muster checkpoint list %d", message, a.JobId))
		m.WarnOfBadSave(a)
		return
	}
	remedy := fmt.Sprintf("; if that is intended, run: muster restart %d --checkpoint-accept=nan", a.JobId)
	a = m.Notices.Warn(a, apiv1.AttemptWarning_KIND_DIVERGED_WEIGHTS, message+remedy)
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = cmp.Or(a.BadOutput, bad) })
	if a.State == records.AttemptRunning {
		m.Attempts.Finish(a, outcome.Ending{Class: records.ClassUserCode, Message: message, Exit: outcome.Exit{Code: 1}})
	} else if requeuesIntoDivergence(m.View(), a) {
		m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
			s.Held = cmp.Or(s.Held, records.HeldByUser)
			s.Sentence = fmt.Sprintf("held, because for the second time in a row %s; fix the cause, then run: muster release %d", message, a.JobId)
			m.NoteHeldByMuster(s)
		})
	}
}

// endHopelessTraining kills only the srun that has diverged, if a restart has not helped it, so that a sweep goes on. It
// reports whether the divergence is dealt with.
func (m *Manager) endHopelessTraining(a *apiv1.Attempt, kind apiv1.FindingKind, d trainings.Divergence) bool {
	spec := m.State.Job(a.JobId).Spec
	isWatched := m.State.Level() >= level.Policies && scripts.IsScript(spec) && policy.Watches(spec, policy.RepeatedNaN)
	if !isWatched || !policy.Acts(spec, kind) || a.BadOutput != nil || len(a.Signals) >= notices.MaxSignals {
		return false
	}
	step := trainings.FindHopeless(m.View(), a, records.LastStartedBefore(m.View(), a), d)
	if step == nil || step.Divergence != nil {
		return step != nil
	}
	cause := d.Output.Message + ", and a restart does not help"
	message := fmt.Sprintf("step %d.%d: %s", a.JobId, step.Id, cause)
	a, mayEnd := permit.Action(m.Tx, a, policy.RepeatedNaN, message)
	if !mayEnd {
		return false
	}
	if a.State == records.AttemptRunning && !state.StepEnded(step.State) && !step.Ending {
		m.Notices.OrderKill(a, &apiv1.SignalOrder{Step: new(step.Id)})
		step = m.Attempts.OrderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, cause)
	}
	next := state.CopyStep(step)
	next.Divergence, next.Revision = d.Output, m.Revision
	m.State.PutStep(next)
	skipSavesOfDroppedTrials(m.Tx, a)
	m.Notices.Warn(m.State.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, message+"; the script goes on without it")
	return true
}

// skipSavesOfDroppedTrials keeps retention from counting what such a trial has saved since its last good loss, and a restart from
// loading it. In a judged job, the leader's next verdict does that.
func skipSavesOfDroppedTrials(tx txn.Tx, a *apiv1.Attempt) {
	if tx.View().Level() < level.SoundResumes || policy.IsJudged(tx.State.Job(a.JobId).Spec) {
		return
	}
	for _, trial := range released.ListDroppedTrials(tx.View(), a) {
		diverged := state.CopyAttempt(a)
		diverged.BadOutput = trial.Divergence
		ledger.SkipAfterBadOutput(tx, diverged, trial.Unaffected)
	}
}

// WarnOfBadSave tells a job how to get rid of a save that Muster may not set aside, if it has one.
func (m *Manager) WarnOfBadSave(a *apiv1.Attempt) {
	if message := resumes.DescribeBadSave(m.View(), a.JobId); message != "" {
		m.Notices.Warn(m.State.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_NEEDS_CHECKPOINT_DIR, message)
	}
}

// requeuesIntoDivergence reports whether a job that saves and then requeues itself, as Lightning does, goes in circles. A requeue is no
// failure, so no diagnosis would stop it.
func requeuesIntoDivergence(v *state.View, a *apiv1.Attempt) bool {
	isRequeued := a.State == records.AttemptEnding && a.Failure == records.ClassRequeued && a.FinalState == records.JobPending
	if !isRequeued || a.Restart != nil || a.KeepUntil != nil {
		return false
	}
	before := records.LastStartedBefore(v, a)
	return before != nil && before.DivergedStep != nil && !slices.ContainsFunc(v.Ledger(a.JobId), func(c *apiv1.Checkpoint) bool {
		return ledger.IsSavedBy(a, c) && !c.Skipped && c.Step > a.Resume.GetStep()
	})
}
