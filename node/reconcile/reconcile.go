package reconcile

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/suspension"
)

// Reconcile compares what the controllers desire, which is complete, with what is on the node, and returns what is to be
// done now, in this order. It is pure. The caller records each action as begun before it calls again; the result is
// empty when nothing more can be done until something changes.
//
// What is absent from desired is left alone, if it was started. Its end is always explicit: an order that wants ENDED under the same fence,
// or an order to run a later placement or attempt of the same job here.
func Reconcile(desired []*nodev1.DesiredAttempt, local Local) []Action {
	r := reconciler{desired: desired, local: local}
	for _, order := range desired {
		if here := r.find(order.GetJob().GetId(), order.GetFence()); here != nil {
			r.known(order, here)
		} else {
			r.unknown(order)
		}
	}
	for i := range local.Attempts {
		if a := &local.Attempts[i]; r.givenUp(a) {
			r.end(a, nil, 0, "")
		}
	}
	return r.actions
}

// givenUp reports whether an attempt of which certainly nothing was executed is not spoken of any more: it went on without this node while that was silent.
func (r *reconciler) givenUp(a *LocalAttempt) bool {
	return r.local.Told && !a.Started && !a.Reaped &&
		!slices.ContainsFunc(a.Steps, func(s LocalStep) bool { return s.Phase != PhasePrepared && !s.Phase.IsOver() }) &&
		!slices.ContainsFunc(r.desired, func(o *nodev1.DesiredAttempt) bool { return o.GetJob().GetId() == a.Job })
}

type reconciler struct {
	desired []*nodev1.DesiredAttempt
	local   Local
	actions []Action
}

func (r *reconciler) find(job uint32, fence *apiv1.Fence) *LocalAttempt {
	for i := range r.local.Attempts {
		a := &r.local.Attempts[i]
		if a.Job == job && workorder.CompareFences(a.Fence, fence) == 0 {
			return a
		}
	}
	return nil
}

func (r *reconciler) do(a Action) { r.actions = append(r.actions, a) }

// unknown handles an order for an attempt that the node does not know.
func (r *reconciler) unknown(order *nodev1.DesiredAttempt) {
	job, fence := order.GetJob().GetId(), order.GetFence()
	switch order.GetWant() {
	case nodev1.WorkState_WORK_STATE_ENDED:
		// Nothing of it is here, which must be said, and remembered. An earlier placement of the attempt may be here, if the node never
		// heard of this one: it ends with it, and is gone before that is said.
		clear := true
		for i := range r.local.Attempts {
			a := &r.local.Attempts[i]
			if a.Job == job && !a.Reaped && a.Fence.GetIncarnation() == fence.GetIncarnation() &&
				a.Fence.GetAttempt() == fence.GetAttempt() && a.Fence.GetPlacement() < fence.GetPlacement() {
				clear = false
				r.end(a, nil, order.GetKillGraceS(), order.GetEndSentence())
			}
		}
		if !clear {
			return
		}
	case nodev1.WorkState_WORK_STATE_PREPARED, nodev1.WorkState_WORK_STATE_RUNNING:
		clear := true
		for i := range r.local.Attempts {
			a := &r.local.Attempts[i]
			if a.Job != job {
				continue
			}
			if workorder.CompareFences(a.Fence, fence) > 0 {
				return // a later placement is here already: the order is old
			}
			if !a.Reaped {
				clear = false
				sentence := "" // Of the same attempt nothing has run, and its output is yet to come.
				if a.Fence.GetAttempt() != fence.GetAttempt() || a.Started {
					sentence = "A later placement of the job takes its place."
				}
				r.end(a, nil, order.GetKillGraceS(), sentence)
			}
		}
		if !clear || r.local.Keeper {
			return
		}
	case nodev1.WorkState_WORK_STATE_UNSPECIFIED, nodev1.WorkState_WORK_STATE_PREPARING, nodev1.WorkState_WORK_STATE_ENDING:
		return // nothing that may be ordered
	}
	r.do(Action{Kind: ActionAdmit, Job: job, Fence: fence, Order: order})
}

// known handles an order for an attempt that is here.
func (r *reconciler) known(order *nodev1.DesiredAttempt, here *LocalAttempt) {
	switch order.GetWant() {
	case nodev1.WorkState_WORK_STATE_ENDED:
		if here.Reaped {
			if here.Repeat {
				r.do(Action{Kind: ActionReportReaped, Job: here.Job, Fence: here.Fence, Order: order})
			}
			return
		}
		r.end(here, order, order.GetKillGraceS(), order.GetEndSentence())
	case nodev1.WorkState_WORK_STATE_PREPARED, nodev1.WorkState_WORK_STATE_RUNNING:
		if here.Reaped && here.BeforeRollback {
			r.repeatLostReports(order, here)
		}
		if here.Reaped || here.Reaping {
			return // it was ended; an older order does not bring it back
		}
		if order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING && !here.Started {
			r.do(Action{Kind: ActionBegin, Job: here.Job, Fence: here.Fence, Order: order})
		}
		for _, s := range order.GetSteps() {
			r.step(order, here, s)
		}
	case nodev1.WorkState_WORK_STATE_UNSPECIFIED, nodev1.WorkState_WORK_STATE_PREPARING, nodev1.WorkState_WORK_STATE_ENDING:
	}
}

// repeatLostReports tells controllers whose state went back how an attempt ended that they take for live: first the exits of its
// steps, and if that does not end it, that nothing is left.
func (r *reconciler) repeatLostReports(order *nodev1.DesiredAttempt, here *LocalAttempt) {
	for _, want := range order.GetSteps() {
		if slices.ContainsFunc(here.Steps, func(s LocalStep) bool { return s.ID == want.GetStep().GetId() && s.Phase.IsOver() }) {
			r.step(order, here, want)
		}
	}
	if here.Repeat {
		r.do(Action{Kind: ActionReportReaped, Job: here.Job, Fence: here.Fence, Order: order})
	}
}

// end ends all steps of an attempt; when they are over and reported it reaps what is left.
func (r *reconciler) end(here *LocalAttempt, order *nodev1.DesiredAttempt, graceS uint32, sentence string) {
	if here.Reaping {
		return
	}
	over := true
	for _, s := range here.Steps {
		if !s.Phase.IsOver() {
			over = false
			if !s.Ending {
				if order != nil {
					r.signals(order, s, Action{Job: here.Job, Fence: here.Fence, Step: s.ID, Order: order})
				}
				r.do(Action{Kind: ActionEnd, Job: here.Job, Fence: here.Fence, Step: s.ID, Order: order, GraceS: graceS, Sentence: sentence})
			}
		} else if !s.Reported {
			over = false
		}
	}
	if over {
		r.do(Action{Kind: ActionReap, Job: here.Job, Fence: here.Fence, Order: order})
	}
}

// step handles an order for one step of a live attempt.
func (r *reconciler) step(order *nodev1.DesiredAttempt, here *LocalAttempt, want *nodev1.DesiredStep) {
	id := want.GetStep().GetId()
	action := Action{Job: here.Job, Fence: here.Fence, Step: id, Order: order, StepOrder: want}
	i := slices.IndexFunc(here.Steps, func(s LocalStep) bool { return s.ID == id })
	if i < 0 {
		switch want.GetWant() {
		case nodev1.WorkState_WORK_STATE_PREPARED:
			if !r.local.Lapsed && !r.local.Keeper {
				action.Kind = ActionPrepare
				r.do(action)
			}
		case nodev1.WorkState_WORK_STATE_RUNNING, nodev1.WorkState_WORK_STATE_ENDED:
			// It was started, or was to be ended, and this node knows nothing of it: its tasks may have run.
			action.Kind = ActionReportMissing
			r.do(action)
		case nodev1.WorkState_WORK_STATE_UNSPECIFIED, nodev1.WorkState_WORK_STATE_PREPARING, nodev1.WorkState_WORK_STATE_ENDING:
		}
		return
	}
	s := here.Steps[i]
	if s.Phase.IsOver() {
		awaited := slices.Contains(want.GetStep().GetUnreported(), r.local.Node)
		if s.Reported && s.Repeat && awaited {
			action.Kind = ActionReportEnded
			r.do(action)
		}
		return
	}
	switch want.GetWant() {
	case nodev1.WorkState_WORK_STATE_ENDED:
		saving := s.Phase == PhaseRunning && endWaitsForGrace(order, want.GetStep(), r.local.Now)
		if !s.Ending && !saving {
			r.signals(order, s, action)
			action.Kind, action.GraceS, action.Sentence = ActionEnd, order.GetKillGraceS(), endSentence(want.GetStep())
			r.do(action)
		}
	case nodev1.WorkState_WORK_STATE_RUNNING:
		suspended := suspension.Holds(order.GetSuspension())
		if s.Phase == PhasePrepared && !s.Ending && r.local.Leased && !suspended && !r.lendersRun(here.Job) {
			action.Kind = ActionStart
			r.do(action)
		}
		if s.Phase == PhaseRunning && !s.Ending && s.Suspend != suspended {
			if action.Kind = ActionResume; suspended {
				action.Kind = ActionSuspend
			}
			r.do(action)
		}
		jobLimitChanged := order.GetTimeLimitS() != 0 && order.GetTimeLimitS() != s.LimitS
		ownLimitChanged := want.GetStep().GetSpec().GetTimeLimitS() != s.OwnLimitS
		if s.Phase == PhaseRunning && (jobLimitChanged || ownLimitChanged) {
			limited := action
			limited.Kind = ActionLimit
			r.do(limited)
		}
		r.signals(order, s, action)
	case nodev1.WorkState_WORK_STATE_UNSPECIFIED, nodev1.WorkState_WORK_STATE_PREPARING,
		nodev1.WorkState_WORK_STATE_PREPARED, nodev1.WorkState_WORK_STATE_ENDING:
	}
}

// lendersRun reports whether processes may still run here of an attempt that is suspended for a job. Those that are being ended are not waited for.
func (r *reconciler) lendersRun(job uint32) bool {
	for _, order := range r.desired {
		if s := order.GetSuspension(); !suspension.Holds(s) || !slices.Contains(s.ForJobs, job) {
			continue
		}
		lender := r.find(order.GetJob().GetId(), order.GetFence())
		if lender != nil && slices.ContainsFunc(lender.Steps, func(s LocalStep) bool {
			return (s.Phase == PhaseStarting || s.Phase == PhaseRunning) && !s.Ending && !(s.Suspend && s.Suspended)
		}) {
			return true
		}
	}
	return false
}

// endSentence is what the user finds in the step's output about its end. That a task failed is said once, by srun, and not by each node.
func endSentence(step *apiv1.Step) string {
	if EndsByFailure(step) {
		return ""
	}
	return step.GetEndSentence()
}

// signals delivers to a running step what it has not had yet; also before its end, which may have been ordered right after.
func (r *reconciler) signals(order *nodev1.DesiredAttempt, s LocalStep, action Action) {
	if s.Phase != PhaseRunning {
		return
	}
	for _, signal := range order.GetSignals() {
		isMeant := IsMeantFor(signal, s.ID) || s.ID == environ.BatchStep && IsForScriptsPrograms(signal, order.GetJob().GetSpec())
		if signal.GetOrdinal() > s.SignalsDelivered && isMeant {
			action.Kind, action.Signal = ActionSignal, signal
			r.do(action)
		}
	}
}

// IsMeantFor reports whether a signal is for a step: the named one, only the batch shell, everything, or by default all steps
// but the batch shell.
func IsMeantFor(signal *apiv1.SignalOrder, step uint32) bool {
	switch {
	case signal.Step != nil:
		return signal.GetStep() == step
	case signal.GetBatchOnly():
		return step == environ.BatchStep
	case signal.GetFull():
		return true
	}
	return step != environ.BatchStep
}

// endWaitsForGrace reports whether the end of a running step is put off. When one rank exits with an error at the SIGTERM of a grace period
// while another saves, the step fails; the rank that saves keeps its time.
func endWaitsForGrace(order *nodev1.DesiredAttempt, step *apiv1.Step, now time.Time) bool {
	n, _ := notice.InForce(order, now)
	return notice.InGrace(n, now) && EndsByFailure(step)
}

// EndsByFailure reports whether a step is ended because one of its tasks failed.
func EndsByFailure(step *apiv1.Step) bool {
	switch step.GetFinalState() {
	case apiv1.StepState_STEP_STATE_UNSPECIFIED, apiv1.StepState_STEP_STATE_FAILED, apiv1.StepState_STEP_STATE_OUT_OF_MEMORY:
		return true
	default:
		return false
	}
}

// IsForScriptsPrograms reports whether a signal of scancel also reaches the programs of a job's batch script.
func IsForScriptsPrograms(order *apiv1.SignalOrder, job *apiv1.JobSpec) bool {
	return order.Step == nil && order.GetSignal() != 0 && policy.Acts(job, policy.Notice)
}
