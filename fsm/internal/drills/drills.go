package drills

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// CrashWaitS is how long a job may run on without its rank. JAX's other ranks give up after 100 s.
	CrashWaitS = 300
	// KillSignal is SIGKILL.
	KillSignal = 9
	// lastSignS is how long after the kill the other ranks may still be heard finishing their step.
	lastSignS = 30
	// maxFailedStarts bounds the search for a drill. It exceeds the restarts of a job that waits out an outage.
	maxFailedStarts = 128

	userCode = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	hang     = apiv1.FailureClass_FAILURE_CLASS_HANG
)

// Check refuses a drill of a job's last attempt, which may be nil. The job must have passed the checks of a restart.
func Check(tx txn.Tx, job *apiv1.Job, a *apiv1.Attempt, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	refuse := func(reason, message string) *apiv1.ErrorDetail {
		return txn.Refuse(reason, txn.JobSubject(job.Id), "job %d cannot be drilled: %s", job.Id, message)
	}
	hasNotice := a.GetNotice() != nil && a.Notice.WithdrawTime == nil
	saves := checkpoint.Candidates(tx.State.Ledger(job.Id), nil)
	switch {
	case !access.IsOwner(tx.Caller(), job):
		return refuse("PERMISSION_DENIED", "only its owner "+job.Owner.User+" may do that")
	case !proto.Equal(r, &apiv1.RestartRequest{Drill: r.Drill}):
		return refuse("SPEC_INVALID", "a drill takes no other field of a restart")
	case !policy.Acts(job.Spec, policy.Crash):
		return refuse("RECOVERY_INVALID", fmt.Sprintf("it is not protected; run: muster restart %d --auto-resume", job.Id))
	case job.Spec.Recovery.GroupSize > 0:
		return refuse("RECOVERY_INVALID", "a replica group recovers from the other groups, not from a checkpoint")
	case a.GetState() != apiv1.AttemptState_ATTEMPT_STATE_RUNNING:
		return refuse("JOB_NOT_RUNNING", "it does not run; try again when it does")
	case a.Drill != nil || hasNotice || job.Status.CheckpointTrial != nil:
		return refuse("JOB_NOT_RUNNING", "it is about to restart; try again afterwards")
	case len(saves) == 0 && a.LocalCheckpoint == nil:
		return refuse("RECOVERY_INVALID", "it has no verified checkpoint; try again when it has saved")
	}
	return nil
}

// ChooseStep returns the step that most likely trains: the latest of the largest that run, or else the script.
func ChooseStep(v *state.View, script *apiv1.Step) *apiv1.Step {
	chosen := script
	for step := range records.WithoutServices(v, v.LiveSteps(script.JobId, script.Attempt)) {
		isRunning := step.StartTime != nil && !step.Ending
		if isRunning && step.Id != script.Id && step.NumTasks >= chosen.NumTasks {
			chosen = step
		}
	}
	return chosen
}

// HasKilledRank reports whether a drill has killed a rank of an attempt, which may be nil.
func HasKilledRank(a *apiv1.Attempt) bool { return a.GetDrill().GetKind() == apiv1.Drill_KIND_CRASH }

// MayHaveCaused reports whether a failure is one of the program, in a drill or in the start that follows on it.
func MayHaveCaused(v *state.View, a *apiv1.Attempt, class apiv1.FailureClass) bool {
	isOfProgram := class == userCode || class == hang || class == apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	return isOfProgram && (HasKilledRank(a) || FindUnjudged(v, a) != nil)
}

// Explains reports whether a drill is all that a diagnosis has found.
func Explains(a *apiv1.Attempt, d *apiv1.Diagnosis) bool {
	hasDiverged := a.BadOutput != nil || a.DivergedStep != nil
	return HasKilledRank(a) && (d.Failure == userCode || d.Failure == hang) && !hasDiverged
}

// Excuse returns what takes the place of a diagnosis that a drill explains, and the value of Drill.crash.
func Excuse(a *apiv1.Attempt, c diagnosis.Case, d *apiv1.Diagnosis) (*apiv1.Diagnosis, *apiv1.ProtectionCheck) {
	var answer *apiv1.ProtectionCheck
	if d.Failure == hang {
		answer = JudgeSurvival(a)
	} else if d.Action < apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE {
		answer = answerNo("a real crash would have stopped it: "+d.ActionMessage, "change its rules with --on-failure")
	}
	c.Evidence = slices.DeleteFunc(slices.Clone(c.Evidence), func(e *apiv1.Evidence) bool { return e.Node != "" })
	c.Message = a.Drill.Message
	excused := diagnosis.Abandon(c, apiv1.FailureClass_FAILURE_CLASS_REQUEUED, "a drill counts towards no limit")
	excused.Abandoned = false
	return excused, cmp.Or(a.Drill.Crash, answer)
}

// JudgeSuccess returns Drill.crash for a script that has succeeded without its rank.
func JudgeSuccess() *apiv1.ProtectionCheck {
	return answerNo("the script exited with 0, so a real crash would have completed the job",
		"begin the script with: set -eo pipefail")
}

// JudgeEmptyRun returns Drill.resume for a restarted script that has succeeded without training.
func JudgeEmptyRun(a *apiv1.Attempt) *apiv1.ProtectionCheck {
	answer := answerNo(fmt.Sprintf("attempt %d exited with 0 before it trained", a.Number),
		"look for an error in its output, and begin the script with: set -eo pipefail")
	answer.Question = apiv1.ProtectionCheck_QUESTION_RESUME
	return answer
}

// JudgeSurvival returns Drill.crash for an attempt that has run on without its rank.
func JudgeSurvival(a *apiv1.Attempt) *apiv1.ProtectionCheck {
	answer := answerNo("the rest of the job kept waiting for the killed rank",
		"give srun --kill-on-bad-exit=1, and let the script exit when its training fails")
	if a.Watch.GetLastSignTime().GetSeconds() > a.Drill.Time.Seconds+lastSignS {
		answer.Answer, answer.Remedy = apiv1.ProtectionCheck_ANSWER_NOT_YET_SEEN, ""
		answer.Message = "it trained on after the kill: it restarts its own ranks, or did not need that process"
	}
	return answer
}

func answerNo(message, remedy string) *apiv1.ProtectionCheck {
	return &apiv1.ProtectionCheck{
		Question: apiv1.ProtectionCheck_QUESTION_CRASH, Answer: apiv1.ProtectionCheck_ANSWER_NO,
		Message: message, Remedy: remedy,
	}
}

// FindUnjudged returns the drilled attempt whose resume a is to show; nil if there is none, or a resume is confirmed.
// Attempts that failed to start or were stopped may lie between them, so a fix that does not work is stopped too.
func FindUnjudged(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	for number := a.Number - 1; number > 0 && a.Number-number <= maxFailedStarts; number-- {
		before := v.Attempt(a.JobId, number)
		if before.GetDrill() != nil && before.Drill.Resume.GetAnswer() != apiv1.ProtectionCheck_ANSWER_YES {
			return before
		}
		hasTrainedOn := before.GetHasSaved() && !wasStopped(v, before)
		if before.GetDrill() != nil || hasTrainedOn {
			break
		}
	}
	return nil
}

// WasReleased reports whether a person has let a job go on after a drill had stopped the attempt before. That wins over
// the same verdict, which may be wrong: the log and the saves may count different things. A new script is judged anew.
func WasReleased(v *state.View, before *apiv1.Attempt) bool {
	return v.Level() >= level.Policies && wasStopped(v, before) && before.Number > v.Job(before.JobId).Status.OldCodeAttempt
}

// JudgeNextTraining returns Drill.crash for a script that has gone on to another training without its rank.
func JudgeNextTraining() *apiv1.ProtectionCheck {
	return answerNo("the script went on to its next srun, which after a real crash would build on an unfinished training",
		"begin the script with: set -eo pipefail")
}

// wasStopped reports whether a drill has stopped an attempt. One that has diverged or was rolled back gets the same order.
func wasStopped(v *state.View, a *apiv1.Attempt) bool {
	isRolledBack := a.Restart != nil && a.Restart.FromStep != nil
	wasDiscarded := v.Level() >= level.DiscardedAttempts && (a.BadOutput != nil || isRolledBack)
	return !wasDiscarded && slices.ContainsFunc(a.Signals, killsAll)
}

func killsAll(order *apiv1.SignalOrder) bool { return order.Full && order.Signal == KillSignal }
