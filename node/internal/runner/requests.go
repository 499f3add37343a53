package runner

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/mpi"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file translates orders into the supervisors' protocol. It is pure.

// StartOf is what a step's supervisor is told at the start: everything that nobody knew when the step was prepared.
func StartOf(action reconcile.Action) *supervisorv1.Start {
	order, step := action.Order, action.StepOrder
	start := &supervisorv1.Start{Env: environ.Late(order, step), PmiRoot: mpi.ParentAddress(step), PmiWidth: step.GetPmiWidth()}
	if !workorder.IsJobsProgram(order, step.GetStep().GetId()) {
		return start
	}
	start.Args = resumeArgs(order)
	if order.GetFence().GetAttempt() > 1 && step.GetNodeIndex() == 0 {
		start.Lines = []string{restartLine(order)}
	}
	return start
}

// resumeArgs are the arguments that the job wants when there is something to resume from.
func resumeArgs(order *nodev1.DesiredAttempt) []string {
	from := order.GetResume()
	if from == nil {
		return nil
	}
	fill := strings.NewReplacer("{path}", from.GetPath(), "{step}", strconv.FormatUint(from.GetStep(), 10))
	var args []string
	for _, arg := range order.GetJob().GetSpec().GetCheckpoint().GetResumeArgs() {
		args = append(args, fill.Replace(arg))
	}
	return args
}

// restartLine is the line between the output of two attempts.
func restartLine(order *nodev1.DesiredAttempt) string {
	n := order.GetFence().GetAttempt()
	line := workorder.RestartLinePrefix(order) + order.GetNodeList()
	if why := environ.RestartReason(order); why != "" {
		line += fmt.Sprintf("; attempt %d ended: %s", n-1, why)
	}
	switch from := order.GetResume(); {
	case order.GetLocalResume() != nil:
		line += fmt.Sprintf("; it resumes from the local checkpoint of step %d", order.GetLocalResume().GetStep())
	case from.GetFound() && policy.Observes(order.GetJob().GetSpec()): // With --requeue, nothing would have looked for it.
	case from.GetFound():
		line += "; its newest complete checkpoint is " + describeCheckpoint(from)
	case from != nil:
		line += "; it resumes from " + describeCheckpoint(from)
	case len(order.GetJob().GetSpec().GetCheckpoint().GetDirectories()) > 0:
		line += "; there is no complete checkpoint to resume from"
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, line)
}

// describeCheckpoint leaves out a step of 0, which stands for an unknown one.
func describeCheckpoint(p *apiv1.ResumePoint) string {
	if p.Step == 0 {
		return p.Path
	}
	return fmt.Sprintf("%s (step %d)", p.Path, p.Step)
}

// EndOf is what a step's supervisor is told at an ActionEnd.
func EndOf(action reconcile.Action, settings *apiv1.Settings) *supervisorv1.Terminate {
	end := &supervisorv1.Terminate{GraceMs: chooseGraceS(action, settings) * 1000, Sentence: action.Sentence}
	switch {
	case action.StepOrder != nil:
		final := action.StepOrder.GetStep().GetFinalState()
		end.LetSave = final == apiv1.StepState_STEP_STATE_CANCELLED || final == apiv1.StepState_STEP_STATE_TIMEOUT
		end.Cause = causeOfStepEnd(final)
	case action.Order != nil:
		end.LetSave = notice.LetsSave(action.Order.GetEndClass())
		end.Preempted = action.Order.GetEndClass() == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
		end.Cause = causeOfAttemptEnd(action.Order)
	}
	return end
}

func causeOfAttemptEnd(order *nodev1.DesiredAttempt) supervisorv1.EndCause {
	switch order.GetEndClass() {
	case apiv1.FailureClass_FAILURE_CLASS_CANCELLED:
		return supervisorv1.EndCause_END_CAUSE_CANCELLED
	case apiv1.FailureClass_FAILURE_CLASS_REQUEUED:
		return supervisorv1.EndCause_END_CAUSE_REQUEUED
	case apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:
		return supervisorv1.EndCause_END_CAUSE_TIME_LIMIT
	case apiv1.FailureClass_FAILURE_CLASS_HARDWARE, apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE:
		return supervisorv1.EndCause_END_CAUSE_NODE_FAILURE
	case apiv1.FailureClass_FAILURE_CLASS_PREEMPTION:
		if order.GetNotice().GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_DRAIN {
			return supervisorv1.EndCause_END_CAUSE_DRAIN
		}
	}
	return supervisorv1.EndCause_END_CAUSE_OTHER
}

// causeOfStepEnd gives no cause for CANCELLED: a step that srun cancels at the job's time limit has that state too.
func causeOfStepEnd(final apiv1.StepState) supervisorv1.EndCause {
	switch final {
	case apiv1.StepState_STEP_STATE_TIMEOUT:
		return supervisorv1.EndCause_END_CAUSE_TIME_LIMIT
	case apiv1.StepState_STEP_STATE_NODE_FAIL:
		return supervisorv1.EndCause_END_CAUSE_NODE_FAILURE
	default:
		return supervisorv1.EndCause_END_CAUSE_UNSPECIFIED
	}
}

// graceWarning is the SIGTERM of a grace period for a supervisor that knows none. The notice's time numbers it, so that it is sent once.
func graceWarning(n *apiv1.Notice) *supervisorv1.Warning {
	return &supervisorv1.Warning{Number: uint32(n.GetTime().GetSeconds()), Signal: uint32(syscall.SIGTERM), AfterMs: 1, Tree: true}
}

// chooseGraceS returns the seconds between SIGTERM and SIGKILL for an reconcile.ActionEnd. A rank that is stuck in a collective
// never runs its Python handler of SIGTERM, so the survivors of a crash would use all of the usual grace.
func chooseGraceS(action reconcile.Action, settings *apiv1.Settings) uint32 {
	order, step := action.Order, action.StepOrder.GetStep()
	spec := order.GetJob().GetSpec()
	hasCrashed := step != nil && reconcile.EndsByFailure(step)
	// Before policies were stored, --step-failures=ignore did not restore the usual grace.
	predatesPolicies := policy.Applies(spec) && spec.GetRecovery().GetPolicy() == nil
	isHurried := policy.Acts(spec, policy.FailedStep) || predatesPolicies || jobroles.IsReplica(step.GetSpec())
	if !hasCrashed || !isHurried || spec.GetKillGraceS() != 0 {
		return action.GraceS
	}
	if mayBeSaving(order, step) {
		return action.GraceS
	}
	return min(action.GraceS, settings.GetRecoveryGraceS())
}

// mayBeSaving reports whether a step may have had a notice or a signal, so that a task's bad exit need not be a crash.
func mayBeSaving(order *nodev1.DesiredAttempt, step *apiv1.Step) bool {
	job, now := order.GetJob(), clustertime.Now()
	given, _ := notice.InForce(order, now)
	isCatchable := func(s *apiv1.SignalOrder) bool { return s.GetSignal() != uint32(syscall.SIGKILL) }
	if given != nil || slices.ContainsFunc(order.GetSignals(), isCatchable) || step.GetSpec().GetWarnSignal() != nil {
		return true
	}
	own := job.GetSpec().GetWarnSignal()
	leftS := float64(order.GetTimeLimitS()) - now.Sub(job.GetStatus().GetStartTime().AsTime()).Seconds()
	return own != nil && leftS <= float64(own.GetLeadS())
}

// signalOf translates a signal of scancel for the step's supervisor.
func signalOf(order *apiv1.SignalOrder, step uint32) *supervisorv1.Signal {
	if !reconcile.IsMeantFor(order, step) {
		return &supervisorv1.Signal{Ordinal: order.GetOrdinal(), ScriptSignal: order.GetSignal()}
	}
	return &supervisorv1.Signal{
		Ordinal: order.GetOrdinal(), Signal: order.GetSignal(), Tree: !order.GetBatchOnly(),
		SparesNone: order.GetFull() && step == environ.BatchStep, VictimRank: order.VictimRank,
	}
}
