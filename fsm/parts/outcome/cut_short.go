package outcome

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file is for a job that the leader does not judge. It keeps the job from completing although its last training was
// interrupted, has crashed, or has left a bad result. A node reports the script's last lines and saves ahead of its end.

// successCheck returns the attempt, and its ending if that is no success after all.
type successCheck func(txn.Tx, *apiv1.Attempt, Ending) (*apiv1.Attempt, Ending)

// CheckSuccess is for an attempt whose first step has ended. It returns the attempt too.
func CheckSuccess(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	isSuccess := func() bool { return end.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED }
	job := tx.State.Job(a.JobId)
	if tx.View().Level() < level.FinishedRuns || !isSuccess() || !policy.Applies(job.Spec) {
		return a, end
	}
	checks := []successCheck{failForFinalNaN, continueInterrupted, failForHiddenCrash, failForTornSave, failForCloseCall}
	if records.GroupSizeOf(job) > 0 { // One group that completes is enough, whatever the others have printed or left.
		checks = []successCheck{continueInterrupted}
	}
	for _, check := range checks {
		if isSuccess() {
			a, end = check(tx, a, end)
		}
	}
	return a, end
}

func continueInterrupted(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	v, spec := tx.View(), tx.State.Job(a.JobId).Spec
	cue := released.FindObeyedCue(v, a)
	if cue == released.NoCue || scripts.HasHandedOver(v, a) {
		return a, end
	}
	next := end
	switch cue {
	case released.ByNotice:
		next.Class, next.Message = records.ClassPreemption, scripts.DescribeExit(a)+" after a notice: "+a.Notice.Sentence
	case released.ByLimitSignal:
		next.Class, next.Message = records.ClassTimeLimit, scripts.DescribeExit(a)+" after the signal of its time limit"
		// A rule that restarts the job, or the job's own, has given it a notice, so this can only be the site's rule to fail.
		hasRule := slices.ContainsFunc(v.Settings().GetRecovery(), func(r *apiv1.RecoveryRule) bool { return r.Failure == records.ClassTimeLimit })
		if spec.Requeue && !hasRule && diagnosis.HasTrainedFurther(v, a) {
			next.Class = records.ClassRequeued
		}
	case released.ByUserSignal:
		next.Class, next.Message = records.ClassUserCode, scripts.DescribeExit(a)+" after a signal"
		if spec.Requeue && diagnosis.HasTrainedFurther(v, a) {
			next.Class, next.IsRestart = records.ClassRequeued, true
		}
	}
	a, mayAct := permit.Action(tx, a, policy.InterruptedRun, next.Message)
	if !mayAct {
		return a, end
	}
	return a, next
}

func failForHiddenCrash(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	v := tx.View()
	if released.FindHiddenCrash(v, a) == nil || scripts.HasHandedOver(v, a) || hasOnlyHopelessTrials(v, a) {
		return a, end
	}
	return failIfPermitted(tx, a, end, policy.FailedStep, scripts.DescribeExit(a)+", but its output ends in an uncaught error")
}

// hasOnlyHopelessTrials reports whether the trainings that have crashed in a running attempt are trials of a sweep that
// always fail. The script's exit code then decides, as in Slurm.
func hasOnlyHopelessTrials(v *state.View, a *apiv1.Attempt) bool {
	return v.Level() >= level.IntendedFailures && !diagnosis.HasSavedFurther(v, diagnosis.EndedNow(v, a)) &&
		released.HasOnlyHopelessTrials(v, a, records.LastStartedBefore(v, a))
}

func failForFinalNaN(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	bad := released.FindFinalNaN(tx.View(), a)
	if bad == nil {
		return a, end
	}
	if a, end = failIfPermitted(tx, a, end, policy.NaNLoss, bad.Message); end.Class == records.ClassUserCode {
		a = state.CopyAttempt(a)
		a.BadOutput, a.Revision = bad, tx.Revision
		tx.State.PutAttempt(a)
	}
	return a, end
}

// failForCloseCall rejects a save that was spared after a NaN, if the restart has had nothing left to train. A save from
// before the NaN would have made it repeat those steps.
func failForCloseCall(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	const evidence = "its program has found nothing left to train after a divergence, so its last save has diverged"
	job := tx.State.Job(a.JobId)
	for _, c := range ledger.ListCloseCalls(tx.View(), job) {
		if !released.HasStoodStillAt(tx.View(), a, c) {
			continue
		}
		if a, end = failIfPermitted(tx, a, end, policy.NaNLoss, evidence); end.Class == records.ClassUserCode {
			ledger.Reject(tx, job, checkpoint.Point(c), "the training had diverged when it ended with this save")
		}
	}
	return a, end
}

func failForTornSave(tx txn.Tx, a *apiv1.Attempt, end Ending) (*apiv1.Attempt, Ending) {
	torn := released.FindTornLastSave(tx.View(), a, records.LastStartedBefore(tx.View(), a))
	if torn == nil || scripts.HasHandedOver(tx.View(), a) {
		return a, end
	}
	// A restart helps only if it sets that save aside.
	if !policy.Acts(tx.State.Job(a.JobId).Spec, policy.BadSave) {
		return a, end
	}
	return failIfPermitted(tx, a, end, policy.FailedStep, fmt.Sprintf("the script exited with 0, but its last save, of step %d, is torn", torn.Step))
}

func failIfPermitted(tx txn.Tx, a *apiv1.Attempt, end Ending, kind apiv1.FindingKind, evidence string) (*apiv1.Attempt, Ending) {
	a, mayFail := permit.Action(tx, a, kind, evidence)
	if mayFail {
		end.Class, end.Exit, end.Message = records.ClassUserCode, Exit{Code: 1}, evidence
	}
	return a, end
}
