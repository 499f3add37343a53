package control

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// limitsEvery is how often allocations are checked against their time limits, which are given in minutes.
const limitsEvery = time.Second

// beginLimits begins the control loop that ends allocations at their time limit. Other work is ended by its supervisors, which measure
// the time; an allocation has none of its own.
func (r *leaderTerm) beginLimits() step {
	return func(v *fsm.View, at time.Time) []*logv1.Command {
		return append(missedDeadlines(v, at), r.dueEnds(v, at)...)
	}
}

// dueEnds returns the commands that end attempts at a time. A panic on one attempt does not spare the others.
func (r *leaderTerm) dueEnds(v *fsm.View, at time.Time) (commands []*logv1.Command) {
	for a := range v.LiveAttempts() {
		if a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
			continue
		}
		err := wake.Catch(func() {
			if cmd := cmp.Or(overLimit(v, a, at), abandoned(v, a, at)); cmd != nil {
				commands = append(commands, cmd)
			}
		})
		if err != nil {
			r.c.notePanic("limits", err, "job", a.JobId)
		}
	}
	return commands
}

// overLimit is the command that ends a running allocation at its time limit, or an attempt that reaches its deadline because it was
// suspended; nil for others.
func overLimit(v *fsm.View, a *apiv1.Attempt, at time.Time) *logv1.Command {
	if a.TimeLimitS == 0 || a.TimeLimitS == fsm.Unlimited {
		return nil
	}
	spec, limit, sentence := v.Job(a.JobId).GetSpec(), time.Duration(a.TimeLimitS)*time.Second, ""
	switch {
	case spec.GetKind() == apiv1.JobKind_JOB_KIND_ALLOCATION && suspension.Ran(a, at) >= limit:
		sentence = fmt.Sprintf("reached its time limit of %v", limit)
	case a.Suspension != nil && spec.GetDeadline() != nil && !at.Before(spec.Deadline.AsTime()):
		sentence = fmt.Sprintf("reached its deadline; it was suspended for %v", suspension.Total(a.Suspension, at).Round(time.Second))
	default:
		return nil
	}
	return &logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
		JobId: a.JobId, Fence: a.Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, Sentence: sentence}}}
}

// An allocation for one step waits stepWithin for it to be made, and backWithin after its end to be given back.
// After that its srun is taken to have been killed; a live one may run a prolog first.
const stepWithin, backWithin = 5 * time.Minute, 5 * time.Second

// abandoned is the command that ends a running allocation for one step if its maker does not: srun was killed, say. It is nil for others.
func abandoned(v *fsm.View, a *apiv1.Attempt, at time.Time) *logv1.Command {
	spec := v.Job(a.JobId).GetSpec()
	if spec.GetKind() != apiv1.JobKind_JOB_KIND_ALLOCATION || len(spec.Args) == 0 {
		return nil
	}
	step := v.Step(a.JobId, a.Number, 0)
	if step == nil && suspension.Ran(a, at) < stepWithin || step != nil && (step.EndTime == nil || at.Sub(step.EndTime.AsTime()) < backWithin) {
		return nil
	}
	end := &logv1.CancelJobs{JobIds: []uint32{a.JobId}, Complete: len(step.GetExits()) > 0}
	for _, exit := range step.GetExits() {
		end.ExitCode, end.ExitSignal = max(end.ExitCode, exit.Code), max(end.ExitSignal, exit.Signal)
	}
	if end.Complete && end.ExitCode == 0 && end.ExitSignal == 0 && step.State != apiv1.StepState_STEP_STATE_COMPLETED {
		end.ExitCode = 1 // as srun would have
	}
	return &logv1.Command{Op: &logv1.Command_CancelJobs{CancelJobs: end}}
}

// deadlinesMost is how many jobs one command ends because they can't end before their deadline any more.
const deadlinesMost = 1000

// missedDeadlines returns the command that ends jobs that wait and can't end before their deadline any more, if there are some.
func missedDeadlines(v *fsm.View, at time.Time) []*logv1.Command {
	cmd := &logv1.CancelJobs{MissedDeadline: true}
	for job := range v.Overdue(at.Unix()) {
		if cmd.JobIds = append(cmd.JobIds, job.Id); len(cmd.JobIds) == deadlinesMost {
			break
		}
	}
	if len(cmd.JobIds) == 0 {
		return nil
	}
	return []*logv1.Command{{Op: &logv1.Command_CancelJobs{CancelJobs: cmd}}}
}
