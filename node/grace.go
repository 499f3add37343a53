package node

import (
	"context"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/run"
)

// graceOrder is what a step's supervisor is to know of the attempt's notice.
type graceOrder struct {
	// notice is nil if none holds. known is false until the controllers have spoken of the attempt to this agent.
	notice *apiv1.Notice
	known  bool
	// untold is set until the supervisor has heard of it.
	untold bool
}

// orderGrace has the supervisors of an attempt told when its notice changes. Agent.mu is held.
func (at *attempt) orderGrace(n *apiv1.Notice) {
	for _, s := range at.steps {
		if s.phase.over() || (s.grace.known && proto.Equal(s.grace.notice, n)) {
			continue
		}
		// An adopted supervisor may know of a notice that was withdrawn while no agent ran.
		untold := n != nil || s.grace.known || s.adopted
		s.grace = graceOrder{notice: n, known: true, untold: untold}
		if untold {
			s.kick.Notify()
		}
	}
}

// tellGrace tells a supervisor of the grace period, if that is ordered.
func (a *Agent) tellGrace(ctx context.Context, s *step, handle *run.Handle) {
	a.mu.Lock()
	ordered, running, order := s.grace, s.phase == PhaseRunning, s.record.GetOrder()
	if !ordered.untold || !running {
		a.mu.Unlock()
		return
	}
	grace := notice.Grace(ordered.notice, order.GetJob().GetSpec(), order.GetSteps()[0].GetStep(), s.id == environ.BatchStep, clustertime.Now())
	limit, _ := a.timing(s)
	a.mu.Unlock()

	_, err := handle.AnnounceGrace(ctx, grace)
	if refused(err) {
		err = nil
		if grace.GetSignal() == supervisorv1.GraceSignal_GRACE_SIGNAL_ALWAYS {
			_, err = handle.SetTiming(ctx, limit, []*supervisorv1.Warning{graceWarning(ordered.notice)})
		}
	}
	if !a.told(s, "announce the grace period", err) && !refused(err) {
		_ = handle.Close() // a new connection is told again
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.grace == ordered {
		s.grace.untold = false
	}
}

// graceWarning is the SIGTERM of a grace period for a supervisor that knows none. The notice's time numbers it, so that it is sent once.
func graceWarning(n *apiv1.Notice) *supervisorv1.Warning {
	return &supervisorv1.Warning{Number: uint32(n.GetTime().GetSeconds()), Signal: uint32(syscall.SIGTERM), AfterMs: 1, Tree: true}
}

// graceSignalled reports whether a step's tasks got the SIGTERM of a grace period.
func graceSignalled(state *supervisorv1.StepState) bool {
	return state.GetGraceSignalled() || slices.ContainsFunc(state.GetWarned(), func(number uint32) bool { return number > noticesWarning })
}

// noteExitOnNotice reports whether the end of a step is the job's exit in answer to a notice, and remembers that. Such an exit code says
// only that the job has saved, also to controllers that lose the notice in a restore. a.mu is held.
func (a *Agent) noteExitOnNotice(s *step) bool {
	at := a.attempts[s.key]
	if at == nil || !s.isFirstStep() {
		return false
	}
	// Below feature level 8 a notice has no grace period, and the report must not mention one.
	hasGracePeriod := at.notices.given.GetGraceS() > 0
	isPreemption := at.notices.given.GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION
	if hasGracePeriod && (isPreemption || at.notices.given.GetSaved() || at.gotOwnSignalOfNotice()) {
		at.record.LeftOnNotice = true
	}
	return at.record.GetLeftOnNotice()
}

// isFirstStep reports whether the end of the step ends its attempt.
func (s *step) isFirstStep() bool {
	isRunJob := s.record.GetOrder().GetJob().GetSpec().GetKind() == apiv1.JobKind_JOB_KIND_RUN
	return s.id == environ.BatchStep || (isRunJob && s.id == 0)
}

// gotOwnSignalOfNotice reports whether a step that has ended got the job's --signal because of a notice.
func (at *attempt) gotOwnSignalOfNotice() bool {
	for _, s := range at.steps {
		if slices.Contains(s.final.GetWarned(), noticesWarning) {
			return true
		}
	}
	return false
}

// endWaitsForGrace reports whether the end of a running step is put off. When one rank exits with an error at the SIGTERM of a grace period
// while another saves, the step fails; the rank that saves keeps its time.
func endWaitsForGrace(order *nodev1.DesiredAttempt, step *apiv1.Step, now time.Time) bool {
	n, _ := notice.InForce(order, now)
	return notice.InGrace(n, now) && endsByFailure(step)
}

// endsByFailure reports whether a step is ended because one of its tasks failed.
func endsByFailure(step *apiv1.Step) bool {
	switch step.GetFinalState() {
	case apiv1.StepState_STEP_STATE_UNSPECIFIED, apiv1.StepState_STEP_STATE_FAILED, apiv1.StepState_STEP_STATE_OUT_OF_MEMORY:
		return true
	default:
		return false
	}
}

// endingOf is the order that an ActionEnd gives to the supervisor.
func endingOf(action Action) *ending {
	end := &ending{grace: time.Duration(action.GraceS) * time.Second, sentence: action.Sentence}
	switch {
	case action.StepOrder != nil:
		final := action.StepOrder.GetStep().GetFinalState()
		end.letSave = final == apiv1.StepState_STEP_STATE_CANCELLED || final == apiv1.StepState_STEP_STATE_TIMEOUT
		end.cause = causeOfStepEnd(final)
	case action.Order != nil:
		end.letSave = notice.LetsSave(action.Order.GetEndClass())
		end.preempted = action.Order.GetEndClass() == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
		end.cause = causeOfAttemptEnd(action.Order)
	}
	return end
}

func causeOfAttemptEnd(order *nodev1.DesiredAttempt) supervisorv1.EndCause {
	switch order.GetEndClass() {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED:
		if order.GetFeatureLevel() == 0 { // Such controllers may send no class.
			return supervisorv1.EndCause_END_CAUSE_UNSPECIFIED
		}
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

// request is the order in the supervisors' protocol.
func (e ending) request() *supervisorv1.Terminate {
	return &supervisorv1.Terminate{GraceMs: uint32(e.grace.Milliseconds()), Sentence: e.sentence, Cause: e.cause, LetSave: e.letSave, Preempted: e.preempted}
}
