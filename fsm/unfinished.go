package fsm

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file looks behind an end that the script has chosen itself: an exit with 0, or a requeue.

// failForTraining turns a script's success into the failure of its training, if that has failed and the script has not
// submitted a successor. It returns the attempt too.
func failForTraining(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	step := trainings.Failed(tx.View(), a)
	if step == nil || trainings.FindSuccessor(tx.View(), a, step) != 0 {
		return a, end
	}
	if hasOnlyHopelessTrials(tx.View(), a) {
		end.sentence = fmt.Sprintf("the script exited with 0; its trial in step %d.%d has failed again in the same way", a.JobId, step.Id)
		return a, end
	}
	evidence := fmt.Sprintf("its training, step %d.%d, failed, although the script exited with 0", a.JobId, step.Id)
	a, mayFail := permit.Action(tx, a, policy.FailedStep, evidence)
	if mayFail {
		end.class, end.exit, end.sentence = classOf(step.State), failIfTasksWereKilled(step, resultOf(step)).exit, evidence
	}
	return a, end
}

// continueUnfinished turns a script's success into a restart, if its training has stopped short of its stated total and
// the policy says so. No attempt has a TrainingEnd below level.Policies.
func continueUnfinished(tx txn.Tx, a *apiv1.Attempt, end ending) (*apiv1.Attempt, ending) {
	spec, reached := tx.State.Job(a.JobId).Spec, a.TrainingEnd
	hasSucceeded := end.class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	if !hasSucceeded || reached.GetStep() >= reached.GetTotalSteps() || !policy.Watches(spec, policy.UnfinishedRun) {
		return a, end
	}
	end.sentence = fmt.Sprintf("the script exited with 0 at training step %d of %d", reached.Step, reached.TotalSteps)
	// A program that stops early on purpose, or does not resume, would be restarted for ever.
	before := lastStartedBefore(tx.View(), a).GetTrainingEnd()
	if isStuck := reached.TotalSteps == before.GetTotalSteps() && reached.Step <= before.Step; isStuck || !spec.Requeue {
		return a, end
	}
	a, mayContinue := permit.Action(tx, a, policy.UnfinishedRun, end.sentence)
	if mayContinue {
		end.class, end.isRestart = classRequeued, true
	}
	return a, end
}

// mayHideFailure reports whether a job's own request to requeue it is looked into after the cleanup. Until then its last
// step may not have reported, because srun hears of an exit before the controllers do.
func mayHideFailure(v *View, job *apiv1.Job, a *apiv1.Attempt) bool {
	isExpected := NoticeOf(a) != nil || a.Drill != nil || isNearTimeLimit(a, v.Now())
	isWatched := v.Level() >= level.Policies && policy.Watches(job.Spec, policy.FailedStep) && groupSizeOf(job) == 0
	return isWatched && a.State == attemptRunning && !isExpected
}

// diagnoseSelfRequeue is for an attempt whose nodes have all confirmed their cleanup. If its script has requeued the job
// after a failure, that gets the diagnosis of a crash. It returns the attempt.
func (m *Machine) diagnoseSelfRequeue(a *apiv1.Attempt) *apiv1.Attempt {
	v, job := &m.s.View, m.s.Job(a.JobId)
	isUndisturbed := a.FinalState == jobPending && a.Restart == nil && job.Status.Attempt == a.Number && job.Status.Held == 0
	if !a.IsSelfRequeued || !isUndisturbed {
		return a
	}
	step := trainings.FindCrashedLast(v, a)
	if step == nil {
		return a
	}
	// Many programs exit with a code of their own to ask for another turn.
	blamesNode := len(firsterrors.FaultyNodes(firsterrors.OfAttempt(v, a, step), len(a.Placement.Epochs))) > 0
	wouldFail := diagnosis.RuleFor(job.Spec, v.Settings(), classUserCode).Action == actionFail
	mayBeTurn := diagnosis.HasProgressed(v, a) && !blamesNode && step.Divergence == nil
	if mayBeTurn || wouldFail && policy.Acts(job.Spec, policy.FailedStep) {
		return a
	}
	evidence := fmt.Sprintf("step %d.%d failed, and the script requeued the job", a.JobId, step.Id)
	a, mayDiagnose := permit.Action(m.tx(), a, policy.FailedStep, evidence)
	if !mayDiagnose {
		return a
	}
	if last := lastStartedBefore(v, a).GetDiagnosis(); last != nil && last.Action != actionHold { // The requeue has ended its streak.
		m.changeJob(job, func(s *apiv1.JobStatus) { s.Streak, s.StalledRestarts = last.Streak, last.Streak.GetStalled() })
	}
	m.concludeDiagnosis(m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.Failure, a.EndSentence = classUserCode, evidence
		a.Diagnosis = &apiv1.Diagnosis{Symptom: classUserCode, Deadline: m.now()}
	}))
	return m.s.Attempt(a.JobId, a.Number)
}
