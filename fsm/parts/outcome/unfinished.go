package outcome

import (
	"fmt"

	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file looks behind an end that the script has chosen itself.

// FailForTraining turns a script's success into the failure of its training, if that has failed and the script has not
// submitted a successor. It returns the attempt too.
func FailForTraining(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	step := released.Failed(tx.View(), a)
	if step == nil || released.FindSuccessor(tx.View(), a, step) != 0 {
		return a, end
	}
	if hasOnlyHopelessTrials(tx.View(), a) {
		end.Message = fmt.Sprintf("the script exited with 0; its trial in step %d.%d has failed again in the same way", a.JobId, step.Id)
		return a, end
	}
	evidence := fmt.Sprintf("its training, step %d.%d, failed, although the script exited with 0", a.JobId, step.Id)
	a, mayFail := permit.Action(tx, a, policy.FailedStep, evidence)
	if mayFail {
		end.Class, end.Exit, end.Message = ClassOf(step.State), FailIfTasksWereKilled(step, ResultOf(step)).Exit, evidence
	}
	return a, end
}

// ContinueUnfinished turns a script's success into a restart, if its training has stopped short of its stated total and
// the policy says so. No attempt has a TrainingEnd below level.Policies.
func ContinueUnfinished(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	spec, reached := tx.State.Job(a.JobId).Spec, a.TrainingEnd
	hasSucceeded := end.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	if !hasSucceeded || reached.GetStep() >= reached.GetTotalSteps() || !policy.Watches(spec, policy.UnfinishedRun) {
		return a, end
	}
	end.Message = fmt.Sprintf("the script exited with 0 at training step %d of %d", reached.Step, reached.TotalSteps)
	// A program that stops early on purpose, or does not resume, would be restarted for ever.
	before := records.LastStartedBefore(tx.View(), a).GetTrainingEnd()
	if isStuck := reached.TotalSteps == before.GetTotalSteps() && reached.Step <= before.Step; isStuck || !spec.Requeue {
		return a, end
	}
	a, mayContinue := permit.Action(tx, a, policy.UnfinishedRun, end.Message)
	if mayContinue {
		end.Class, end.IsRestart = records.ClassRequeued, true
	}
	return a, end
}

// MayHideFailure reports whether a job's own request to requeue it is looked into after the cleanup. Until then its last
// step may not have reported, because srun hears of an exit before the controllers do.
func MayHideFailure(v *state.View, job *apiv1.Job, a *apiv1.Attempt) bool {
	isExpected := records.NoticeOf(a) != nil || a.Drill != nil || records.IsNearTimeLimit(a, v.Now())
	isWatched := v.Level() >= level.Policies && policy.Watches(job.Spec, policy.FailedStep) &&
		(records.GroupSizeOf(job) == 0 || policy.IsJudged(job.Spec))
	return isWatched && a.State == records.AttemptRunning && !isExpected
}

// StepsDecideOutcome reports whether an attempt's script has succeeded, and a failed training can still fail it.
func StepsDecideOutcome(v *state.View, a *apiv1.Attempt) bool {
	spec := v.Job(a.JobId).Spec
	return v.Level() >= level.TrainingSteps && (scripts.DecidesOutcome(spec) || policy.IsJudged(spec)) &&
		v.Step(a.JobId, a.Number, state.BatchStep).GetState() == apiv1.StepState_STEP_STATE_COMPLETED
}
