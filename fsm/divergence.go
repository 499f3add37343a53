package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file draws the conclusions from a checkpoint's weights and from a finite loss. Neither is reported below level.SampledWeights.

// noteFiniteLoss takes in the last finite loss of an attempt, which may be nil.
func (m *Machine) noteFiniteLoss(a *apiv1.Attempt, loss *apiv1.FiniteLoss) {
	if a == nil || loss.GetTime().CheckValid() != nil || loss.Step == a.FiniteLoss.GetStep() {
		return
	}
	ledger.MarkSound(m.tx(), m.changeAttempt(a, func(a *apiv1.Attempt) { a.FiniteLoss = loss }))
}

// noteWeights follows the entry of a checkpoint. An attempt that has saved NaN weights gets a warning, and fails under --auto-resume.
func (m *Machine) noteWeights(e *apiv1.Checkpoint) {
	a := m.s.Attempt(e.JobId, e.Fence.GetAttempt())
	if a == nil {
		return
	}
	ledger.MarkSound(m.tx(), a)
	isOwn := ledger.IsSavedBy(a, e)
	mayBeOwn := isOwn || e.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_UNCERTAIN && !e.Excluded
	if !ledger.HasDiverged(e) || !mayBeOwn || a.DivergedStep != nil {
		return
	}
	message := describeDivergence(e)
	// From here on it is like a NaN in the output, which also puts the local checkpoints since the last finite loss in doubt.
	bad := &apiv1.BadOutput{GoodStep: a.FiniteLoss.GetStep(), GoodTime: a.FiniteLoss.GetTime(), Message: message}
	// A found save cannot be set aside. But a program that trained on would delete its sound saves, and end with NaN.
	job, mayReject := m.s.Job(a.JobId), isOwn && (e.FoundDirectory == "" || m.s.Level() >= level.SoundResumes)
	isRejected := mayReject && ledger.RejectsNaN(job, a)
	if isRejected && m.endHopelessTraining(a, policy.NaNWeights, trainings.Divergence{Output: bad, Save: e}) {
		return
	}
	if isRejected || mayReject && !policy.Acts(job.Spec, policy.NaNWeights) {
		a, _ = permit.Action(m.tx(), a, policy.NaNWeights, message)
	}
	if isOwn {
		a = m.changeAttempt(m.s.Attempt(a.JobId, a.Number), func(a *apiv1.Attempt) { a.DivergedStep = new(e.Step) })
	}
	if !policy.Watches(job.Spec, policy.NaNWeights) {
		return
	}
	if !isRejected {
		m.warn(a, apiv1.AttemptWarning_KIND_DIVERGED_WEIGHTS, fmt.Sprintf("%s; see muster checkpoint list %d", message, a.JobId))
		m.warnOfBadSave(a)
		return
	}
	remedy := fmt.Sprintf("; if that is intended, run: muster restart %d --checkpoint-accept=nan", a.JobId)
	a = m.warn(a, apiv1.AttemptWarning_KIND_DIVERGED_WEIGHTS, message+remedy)
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = cmp.Or(a.BadOutput, bad) })
	if a.State == attemptRunning {
		m.finishAttempt(a, ending{class: classUserCode, sentence: message, exit: exit{code: 1}})
	} else if requeuesIntoDivergence(&m.s.View, a) {
		m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) {
			s.Held = cmp.Or(s.Held, heldByUser)
			s.Sentence = fmt.Sprintf("held, because for the second time in a row %s; fix the cause, then run: muster release %d", message, a.JobId)
			m.noteHeldByMuster(s)
		})
	}
}

// endHopelessTraining kills only the srun that has diverged, if a restart has not helped it, so that a sweep goes on. It
// reports whether the divergence is dealt with.
func (m *Machine) endHopelessTraining(a *apiv1.Attempt, kind apiv1.FindingKind, d trainings.Divergence) bool {
	spec := m.s.Job(a.JobId).Spec
	isWatched := m.s.Level() >= level.Policies && trainings.IsScript(spec) && policy.Watches(spec, policy.RepeatedNaN)
	if !isWatched || !policy.Acts(spec, kind) || a.BadOutput != nil || len(a.Signals) >= maxSignals {
		return false
	}
	step := trainings.FindHopeless(&m.s.View, a, lastStartedBefore(&m.s.View, a), d)
	if step == nil || step.Divergence != nil {
		return step != nil
	}
	cause := d.Output.Message + ", and a restart does not help"
	message := fmt.Sprintf("step %d.%d: %s", a.JobId, step.Id, cause)
	a, mayEnd := permit.Action(m.tx(), a, policy.RepeatedNaN, message)
	if !mayEnd {
		return false
	}
	if a.State == attemptRunning && !state.StepEnded(step.State) && !step.Ending {
		m.orderKill(a, &apiv1.SignalOrder{Step: new(step.Id)})
		step = m.orderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, cause)
	}
	next := state.CopyStep(step)
	next.Divergence, next.Revision = d.Output, m.rev
	m.s.PutStep(next)
	skipSavesOfDroppedTrials(m.tx(), a)
	m.warn(m.s.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, message+"; the script goes on without it")
	return true
}

// skipSavesOfDroppedTrials keeps retention from counting what such a trial has saved since its last good loss, and a restart from
// loading it.
func skipSavesOfDroppedTrials(tx txn.Tx, a *apiv1.Attempt) {
	if tx.View().Level() < level.SoundResumes {
		return
	}
	for _, trial := range trainings.ListDroppedTrials(tx.View(), a) {
		diverged := state.CopyAttempt(a)
		diverged.BadOutput = trial.Divergence
		ledger.SkipAfterBadOutput(tx, diverged, trial.Unaffected)
	}
}

// adoptDivergence is for an attempt that is about to end. If its script has done nothing else after a training was
// killed for diverging, the whole attempt has diverged.
func (m *Machine) adoptDivergence(a *apiv1.Attempt, e ending) (*apiv1.Attempt, ending) {
	if m.s.Level() < level.Policies || a.BadOutput != nil || !policy.Applies(m.s.Job(a.JobId).Spec) {
		return a, e
	}
	hasSucceeded := e.class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	bad := trainings.FindLastDivergence(&m.s.View, a, hasSucceeded)
	if bad == nil {
		return a, e
	}
	if hasSucceeded || e.class == classUserCode {
		e.class, e.sentence, e.exit = classUserCode, bad.Message, exit{code: 1}
	}
	return m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.BadOutput = bad
		for _, c := range slices.Backward(m.s.Ledger(a.JobId)) {
			if ledger.HasDiverged(c) && ledger.IsSavedBy(a, c) {
				a.DivergedStep = new(c.Step)
			}
		}
	}), e
}

// isDiscarded reports whether a running attempt is ended in order to go back behind it. Such an attempt gets no SIGTERM: its
// program would save, and its own retention could then delete the checkpoint to go back to.
func isDiscarded(v *View, a *apiv1.Attempt) bool {
	isRolledBackAtOnce := restarts.IsPending(a) && a.Restart.FromStep != nil && a.Restart.GraceS == 0
	return v.Level() >= level.DiscardedAttempts && a.State == attemptRunning && (a.BadOutput != nil || isRolledBackAtOnce)
}

// warnOfBadSave tells a job how to get rid of a save that Muster may not set aside, if it has one.
func (m *Machine) warnOfBadSave(a *apiv1.Attempt) {
	if message := resumes.DescribeBadSave(&m.s.View, a.JobId); message != "" {
		m.warn(m.s.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_NEEDS_CHECKPOINT_DIR, message)
	}
}

// doubtWeights turns an attempt's success into a failure if the job's last save has diverged and is still in the program's sight.
// The program has then probably loaded it, and found nothing left to do.
func (m *Machine) doubtWeights(a *apiv1.Attempt, e ending) (*apiv1.Attempt, ending) {
	isSuccess := e.class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	if !isSuccess || a.FiniteLoss != nil || a.HasSaved {
		return a, e
	}
	if last := ledger.FindLastIfDiverged(m.s.Ledger(a.JobId)); last != nil {
		e.class, e.exit = classUserCode, exit{code: 1}
		e.sentence = describeDivergence(last) + ", and the job has ended without another save; remove that one with muster checkpoint prune"
		a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = &apiv1.BadOutput{Message: e.sentence} })
	}
	return a, e
}

// doubtLosses turns an attempt's success into a failure if it has resumed into a divergence.
func (m *Machine) doubtLosses(a *apiv1.Attempt, e ending) (*apiv1.Attempt, ending) {
	if e.class != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return a, e
	}
	bad, kind := resumes.JudgeOnlyNaN(&m.s.View, a), policy.NaNLoss
	if bad == nil {
		bad, kind = resumes.JudgeIdleRestart(&m.s.View, a), policy.LoadedBadSave
	}
	if bad == nil {
		return a, e
	}
	a, mayFail := permit.Action(m.tx(), a, kind, bad.Message)
	if !mayFail {
		return a, e
	}
	if kind == policy.LoadedBadSave { // The diagnosis goes by this warning.
		a = m.warn(a, apiv1.AttemptWarning_KIND_RESUMED_LATER, bad.Message)
	}
	e.class, e.sentence, e.exit = classUserCode, bad.Message, exit{code: 1}
	return m.changeAttempt(m.blameLoadedSave(a, bad), func(a *apiv1.Attempt) { a.BadOutput = bad }), e
}

// blameLoadedSave rejects the save from which an attempt has printed only NaN, and returns the attempt. If the program has picked
// that save itself, the warning makes the diagnosis hold the job.
func (m *Machine) blameLoadedSave(a *apiv1.Attempt, bad *apiv1.BadOutput) *apiv1.Attempt {
	job := m.s.Job(a.JobId)
	if a.Resume == nil {
		return m.warn(a, apiv1.AttemptWarning_KIND_RESUMED_LATER, bad.Message)
	}
	if loaded := resumes.FindLoaded(a); loaded != nil && policy.Acts(job.Spec, policy.NaNLoss) {
		ledger.Reject(m.tx(), job, loaded, "the program printed only NaN when it resumed from it")
	}
	return a
}

// skipAfterLateNaN is for an attempt whose nodes have all confirmed their cleanup. A requeue has no diagnosis that would
// skip its last saves.
func (m *Machine) skipAfterLateNaN(a *apiv1.Attempt) {
	if isRequeuedUndiagnosed(&m.s.View, a) {
		ledger.SkipAfterBadOutput(m.tx(), a, trainings.SavedBeforeBadOutput(&m.s.View, a))
	}
}

// isRequeuedUndiagnosed reports whether an attempt is ending for a requeue, a notice or a restart, and a NaN in its last lines counts.
func isRequeuedUndiagnosed(v *View, a *apiv1.Attempt) bool {
	return v.Level() >= level.SoundResumes && a.State == attemptEnding && a.FinalState == jobPending && a.Diagnosis == nil
}

func describeDivergence(c *apiv1.Checkpoint) string {
	if c.Step == 0 {
		return "the training has diverged: its checkpoint has NaN weights"
	}
	return fmt.Sprintf("the training has diverged: its checkpoint of step %d has NaN weights", c.Step)
}

// requeuesIntoDivergence reports whether a job that saves and then requeues itself, as Lightning does, goes in circles. A requeue is no
// failure, so no diagnosis would stop it.
func requeuesIntoDivergence(v *View, a *apiv1.Attempt) bool {
	isRequeued := a.State == attemptEnding && a.Failure == classRequeued && a.FinalState == jobPending
	if !isRequeued || a.Restart != nil || a.KeepUntil != nil {
		return false
	}
	before := lastStartedBefore(v, a)
	return before != nil && before.DivergedStep != nil && !slices.ContainsFunc(v.Ledger(a.JobId), func(c *apiv1.Checkpoint) bool {
		return ledger.IsSavedBy(a, c) && !c.Skipped && c.Step > a.Resume.GetStep()
	})
}
