package failures

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// diagnoseSelfRequeue is for an attempt whose nodes have all confirmed their cleanup. If its script has requeued the job
// after a failure, that gets the diagnosis of a crash. It returns the attempt.
func (m *Manager) diagnoseSelfRequeue(a *apiv1.Attempt) *apiv1.Attempt {
	v, job := m.View(), m.State.Job(a.JobId)
	isUndisturbed := a.FinalState == records.JobPending && a.Restart == nil && job.Status.Attempt == a.Number && job.Status.Held == 0
	if !a.IsSelfRequeued || !isUndisturbed {
		return a
	}
	step := trainings.FindCrashedLast(v, a)
	if step == nil {
		return a
	}
	// Many programs exit with a code of their own to ask for another turn.
	blamesNode := len(firsterrors.FaultyNodes(firsterrors.OfAttempt(v, a, step), len(a.Placement.Epochs))) > 0
	wouldFail := diagnosis.RuleFor(job.Spec, v.Settings(), records.ClassUserCode).Action == records.ActionFail
	mayBeTurn := diagnosis.HasProgressed(v, a) && !blamesNode && step.Divergence == nil
	if mayBeTurn || wouldFail && policy.Acts(job.Spec, policy.FailedStep) {
		return a
	}
	evidence := fmt.Sprintf("step %d.%d failed, and the script requeued the job", a.JobId, step.Id)
	a, mayDiagnose := permit.Action(m.Tx, a, policy.FailedStep, evidence)
	if !mayDiagnose {
		return a
	}
	if last := records.LastStartedBefore(v, a).GetDiagnosis(); last != nil && last.Action != records.ActionHold { // The requeue has ended its streak.
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Streak, s.StalledRestarts = last.Streak, last.Streak.GetStalled() })
	}
	m.concludeDiagnosis(m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.Failure, a.EndSentence = records.ClassUserCode, evidence
		a.Diagnosis = &apiv1.Diagnosis{Symptom: records.ClassUserCode, Deadline: m.Now()}
	}))
	return m.State.Attempt(a.JobId, a.Number)
}

// warnOfFailedLastStep is for an attempt whose steps have all ended. It returns the attempt.
func (m *Manager) warnOfFailedLastStep(a *apiv1.Attempt) *apiv1.Attempt {
	if m.State.Level() < level.TrainingSteps || a.FinalState != records.JobCompleted {
		return a
	}
	spec := m.State.Job(a.JobId).Spec
	if scripts.IsScript(spec) && !policy.IsJudged(spec) && policy.ResponseTo(spec, policy.FailedStep) == policy.Warn {
		a, _ = outcome.FailForTraining(m.Tx, a, outcome.Ending{})
	}
	last := records.LastWorkStep(m.View(), a.JobId, a.Number)
	if !scripts.HasFailed(last) || last.Divergence != nil || spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return a
	}
	return m.Notices.Warn(a, apiv1.AttemptWarning_KIND_FAILED_STEP, fmt.Sprintf("the script exited with 0, but its last step, "+
		"%d.%d, failed; if that should fail the job, pass on the exit code of its srun", a.JobId, last.Id))
}

// SkipStaleStages is for an attempt that is ending or has ended.
func SkipStaleStages(tx txn.Tx, a *apiv1.Attempt) {
	if job := tx.State.Job(a.JobId); a.FinalState != records.JobCompleted && !policy.IsJudged(job.Spec) {
		ledger.SkipStale(tx, job, slices.Concat(released.ListStaleStages(tx.View(), a)...))
	}
}

// skipAfterLateNaN is for an attempt whose nodes have all confirmed their cleanup. A requeue has no diagnosis that would
// skip its last saves.
func (m *Manager) skipAfterLateNaN(a *apiv1.Attempt) {
	if outcome.IsRequeuedUndiagnosed(m.View(), a) {
		skipAfterBadOutput(m.Tx, a)
	}
}

// skipAfterBadOutput leaves the saves of a judged job to its verdict.
func skipAfterBadOutput(tx txn.Tx, a *apiv1.Attempt) {
	if !policy.IsJudged(tx.State.Job(a.JobId).Spec) {
		ledger.SkipAfterBadOutput(tx, a, released.SavedBeforeBadOutput(tx.View(), a))
	}
}

// announceFailingStarts tells of a job that pauses. The intervention lasts through its retries, so its owner gets one mail.
func (m *Manager) announceFailingStarts(job *apiv1.Job, d *apiv1.Diagnosis) {
	message := fmt.Sprintf("%s; the last failure: %s; to retry at once, run: muster release %d", d.ActionMessage, d.CauseMessage, job.Id)
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.Intervention = &apiv1.Intervention{Kind: records.InterventionFailingStarts, Message: message, Time: d.Streak.FirstPauseTime}
	})
}
