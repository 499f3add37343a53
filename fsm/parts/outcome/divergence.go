package outcome

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/resumes"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// adoptDivergence is for an attempt that is about to end. If its script has done nothing else after a training was
// killed for diverging, the whole attempt has diverged.
func (m *Manager) adoptDivergence(a *apiv1.Attempt, e Ending) (*apiv1.Attempt, Ending) {
	spec := m.State.Job(a.JobId).Spec
	if m.State.Level() < level.Policies || a.BadOutput != nil || !policy.Applies(spec) || policy.IsJudged(spec) {
		return a, e
	}
	hasSucceeded := e.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	bad := released.FindLastDivergence(m.View(), a, hasSucceeded)
	if bad == nil {
		return a, e
	}
	if hasSucceeded || e.Class == records.ClassUserCode {
		e.Class, e.Message, e.Exit = records.ClassUserCode, bad.Message, Exit{Code: 1}
	}
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.BadOutput = bad
		for _, c := range slices.Backward(m.State.Ledger(a.JobId)) {
			if ledger.HasDiverged(c) && ledger.IsSavedBy(a, c) {
				a.DivergedStep = new(c.Step)
			}
		}
	}), e
}

// IsDiscarded reports whether a running attempt is ended in order to go back behind it. Such an attempt gets no SIGTERM: its
// program would save, and its own retention could then delete the checkpoint to go back to.
func IsDiscarded(v *state.View, a *apiv1.Attempt) bool {
	isRolledBackAtOnce := restarts.IsPending(a) && a.Restart.FromStep != nil && a.Restart.GraceS == 0
	return v.Level() >= level.DiscardedAttempts && a.State == records.AttemptRunning && (a.BadOutput != nil || isRolledBackAtOnce)
}

// doubtWeights turns an attempt's success into a failure if the job's last save has diverged and is still in the program's sight.
// The program has then probably loaded it, and found nothing left to do.
func (m *Manager) doubtWeights(a *apiv1.Attempt, e Ending) (*apiv1.Attempt, Ending) {
	isSuccess := e.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	if !isSuccess || a.FiniteLoss != nil || a.HasSaved {
		return a, e
	}
	if last := ledger.FindLastIfDiverged(m.State.Ledger(a.JobId)); last != nil {
		e.Class, e.Exit = records.ClassUserCode, Exit{Code: 1}
		e.Message = DescribeDivergence(last) + ", and the job has ended without another save; remove that one with muster checkpoint prune"
		a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = &apiv1.BadOutput{Message: e.Message} })
	}
	return a, e
}

// doubtLosses turns an attempt's success into a failure if it has resumed into a divergence.
func (m *Manager) doubtLosses(a *apiv1.Attempt, e Ending) (*apiv1.Attempt, Ending) {
	if e.Class != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return a, e
	}
	bad, kind := resumes.JudgeOnlyNaN(m.View(), a), policy.NaNLoss
	if bad == nil {
		bad, kind = resumes.JudgeIdleRestart(m.View(), a), policy.LoadedBadSave
	}
	if bad == nil {
		return a, e
	}
	a, mayFail := permit.Action(m.Tx, a, kind, bad.Message)
	if !mayFail {
		return a, e
	}
	if kind == policy.LoadedBadSave { // The diagnosis goes by this warning.
		a = m.Notices.Warn(a, apiv1.AttemptWarning_KIND_RESUMED_LATER, bad.Message)
	}
	e.Class, e.Message, e.Exit = records.ClassUserCode, bad.Message, Exit{Code: 1}
	return m.ChangeAttempt(m.BlameLoadedSave(a, bad), func(a *apiv1.Attempt) { a.BadOutput = bad }), e
}

// BlameLoadedSave rejects the save from which an attempt has printed only NaN, and returns the attempt. If the program has picked
// that save itself, the warning makes the diagnosis hold the job.
func (m *Manager) BlameLoadedSave(a *apiv1.Attempt, bad *apiv1.BadOutput) *apiv1.Attempt {
	job := m.State.Job(a.JobId)
	if a.Resume == nil {
		return m.Notices.Warn(a, apiv1.AttemptWarning_KIND_RESUMED_LATER, bad.Message)
	}
	if loaded := resumes.FindLoaded(a); loaded != nil && policy.Acts(job.Spec, policy.NaNLoss) {
		ledger.Reject(m.Tx, job, loaded, "the program printed only NaN when it resumed from it")
	}
	return a
}

// DescribeDivergence returns the message about a checkpoint with NaN weights.
func DescribeDivergence(c *apiv1.Checkpoint) string {
	if c.Step == 0 {
		return "the training has diverged: its checkpoint has NaN weights"
	}
	return fmt.Sprintf("the training has diverged: its checkpoint of step %d has NaN weights", c.Step)
}

// IsRequeuedUndiagnosed reports whether an attempt is ending for a requeue, a notice or a restart, and a NaN in its last lines counts.
func IsRequeuedUndiagnosed(v *state.View, a *apiv1.Attempt) bool {
	return v.Level() >= level.SoundResumes && a.State == records.AttemptEnding && a.FinalState == records.JobPending && a.Diagnosis == nil
}
