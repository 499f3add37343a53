package simulated

import (
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// keptAttempts bounds the attempts that are remembered after their cleanup. An srun may ask for the exits of its tasks that late.
const keptAttempts = 16

// attempt is an attempt that a node pretends to run.
type attempt struct {
	reconcile.LocalAttempt
	owner *apiv1.JobOwner
	// selfFences is set if the attempt ends at the fencing deadline. It counts as having a step on the node, as under srun.
	selfFences bool
	// tasks has an entry for each of Steps, by id.
	tasks     map[uint32]*tasks
	lastStart time.Time
}

// tasks are a step's tasks on the node.
type tasks struct {
	ranks []uint32
	// execTime is nil before the start, and exits before the end.
	execTime *timestamppb.Timestamp
	exits    []*apiv1.TaskExit
}

// work is what a node pretends to run. The real agent's reconcile.Reconcile decides, and each action succeeds at once.
type work struct {
	taskAddress string
	alivePort   uint32
	desired     []*nodev1.DesiredAttempt
	// attempts are in the order of their arrival.
	attempts []*attempt
	// actual and reports go into each Sync, which may still be in flight: their elements are never changed.
	actual  []*nodev1.ActualAttempt
	reports []*logv1.TaskReport
	// lastReport is the journal id of the newest report.
	lastReport uint64
}

// reconcile carries out the orders. It returns whether anything was to be done, and how many running attempts were ended.
func (w *work) reconcile(number uint32, isLeased bool) (changed bool, ended int) {
	for {
		local := reconcile.Local{Node: number, Leased: isLeased, Told: true, Now: time.Now()}
		for _, at := range w.attempts {
			local.Attempts = append(local.Attempts, at.LocalAttempt)
		}
		actions := reconcile.Reconcile(w.desired, local)
		if len(actions) == 0 {
			break
		}
		changed = true
		for _, action := range actions {
			at := w.find(action.Job, action.Fence)
			if action.Kind == reconcile.ActionReap && at.isRunning() {
				ended++
			}
			w.carryOut(at, action)
		}
	}
	ended += w.forgetOldAttempts()
	if changed || ended > 0 {
		w.actual = w.describe()
	}
	return changed, ended
}

func (w *work) find(job uint32, fence *apiv1.Fence) *attempt {
	for _, at := range w.attempts {
		if at.Job == job && workorder.CompareFences(at.Fence, fence) == 0 {
			return at
		}
	}
	return nil
}

// carryOut does one action. at is nil for an admission.
func (w *work) carryOut(at *attempt, action reconcile.Action) {
	switch action.Kind {
	case reconcile.ActionAdmit:
		w.attempts = append(w.attempts, &attempt{
			LocalAttempt: reconcile.LocalAttempt{Job: action.Job, Fence: action.Fence},
			owner:        action.Order.GetJob().GetOwner(), selfFences: action.Order.GetStopsItself(), tasks: map[uint32]*tasks{},
		})
	case reconcile.ActionBegin:
		at.Started, at.lastStart = true, time.Now()
	case reconcile.ActionPrepare:
		at.addStep(action.StepOrder)
	case reconcile.ActionStart:
		at.step(action.Step).Phase = reconcile.PhaseRunning
		at.lastStart = time.Now()
		at.tasks[action.Step].execTime = timestamppb.New(at.lastStart)
		if slices.Equal(action.StepOrder.GetStep().GetSpec().GetArgs(), []string{"true"}) {
			w.endStep(at, action.Step, 0)
		}
	case reconcile.ActionEnd:
		w.endStep(at, action.Step, syscall.SIGTERM)
	case reconcile.ActionReportMissing:
		at.addStep(action.StepOrder)
		w.endStep(at, action.Step, syscall.SIGTERM)
	case reconcile.ActionReap:
		at.Reaped = true
		w.report(at, &logv1.TaskReport{Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}})
	case reconcile.ActionSignal:
		at.step(action.Step).SignalsDelivered = action.Signal.GetOrdinal()
	case reconcile.ActionLimit:
		step := at.step(action.Step)
		step.LimitS, step.OwnLimitS = action.Order.GetTimeLimitS(), action.StepOrder.GetStep().GetSpec().GetTimeLimitS()
	case reconcile.ActionSuspend, reconcile.ActionResume:
		step := at.step(action.Step)
		step.Suspend = action.Kind == reconcile.ActionSuspend
		step.Suspended = step.Suspend
	case reconcile.ActionReportReaped, reconcile.ActionReportEnded:
		// Never asked for: Repeat is not set, because no benchmark restores an earlier state under simulated nodes.
	}
}

// endStep ends the tasks of a step: by a signal, or with exit code 0 if that is 0.
func (w *work) endStep(at *attempt, id uint32, signal syscall.Signal) {
	step, own := at.step(id), at.tasks[id]
	step.Phase, step.Reported = reconcile.PhaseEnded, true
	for _, rank := range own.ranks {
		own.exits = append(own.exits, &apiv1.TaskExit{FirstRank: rank, Count: 1, Signal: uint32(signal), EndedBySupervisor: signal != 0})
	}
	end := &logv1.StepEnded{StepId: id, Exits: own.exits, ExecTime: own.execTime}
	if own.execTime != nil {
		end.ElapsedMs = uint64(max(1, time.Since(own.execTime.AsTime()).Milliseconds()))
		end.Usage = &apiv1.StepUsage{Tasks: uint32(len(own.ranks))}
	}
	w.report(at, &logv1.TaskReport{Event: &logv1.TaskReport_StepEnded{StepEnded: end}})
}

// report queues a report, which every Sync then carries until it is acknowledged.
func (w *work) report(at *attempt, report *logv1.TaskReport) {
	w.lastReport++
	report.JournalId, report.JobId, report.Fence = w.lastReport, at.Job, at.Fence
	w.reports = append(w.reports, report)
}

// acknowledge drops the reports up to a journal id, and returns whether there were any.
func (w *work) acknowledge(id uint64) bool {
	waiting := len(w.reports)
	for len(w.reports) > 0 && w.reports[0].JournalId <= id {
		w.reports = w.reports[1:]
	}
	return len(w.reports) < waiting
}

// forgetOldAttempts drops the attempts that no order names, except the newest that were cleaned up. It returns how many of them
// were running: the controllers have gone on without this node.
func (w *work) forgetOldAttempts() (withdrawn int) {
	surplus := len(w.attempts) - keptAttempts
	w.attempts = slices.DeleteFunc(w.attempts, func(at *attempt) bool {
		isOrdered := slices.ContainsFunc(w.desired, func(order *nodev1.DesiredAttempt) bool { return order.GetJob().GetId() == at.Job })
		switch {
		case isOrdered:
			return false
		case at.isRunning():
			withdrawn++
			return true
		}
		surplus--
		return surplus >= 0
	})
	return withdrawn
}

// describe returns the actual state for a Sync.
func (w *work) describe() []*nodev1.ActualAttempt {
	var all []*nodev1.ActualAttempt
	for _, at := range w.attempts {
		if at.Reaped {
			continue
		}
		actual := &nodev1.ActualAttempt{JobId: at.Job, Fence: at.Fence, State: workState(at.Started), Address: w.taskAddress}
		for _, step := range at.Steps {
			if step.Phase != reconcile.PhaseEnded {
				state := workState(step.Phase == reconcile.PhaseRunning)
				actual.Steps = append(actual.Steps, &nodev1.ActualStep{StepId: step.ID, State: state, AlivePort: w.alivePort})
			}
		}
		all = append(all, actual)
	}
	return all
}

func workState(isStarted bool) nodev1.WorkState {
	if isStarted {
		return nodev1.WorkState_WORK_STATE_RUNNING
	}
	return nodev1.WorkState_WORK_STATE_PREPARED
}

// selfFences reports whether an attempt on the node ends at the fencing deadline.
func (w *work) selfFences() bool {
	return slices.ContainsFunc(w.attempts, func(at *attempt) bool { return at.selfFences && !at.Reaped })
}

func (w *work) countRunning() int {
	running := 0
	for _, at := range w.attempts {
		if at.isRunning() {
			running++
		}
	}
	return running
}

func (w *work) newestRunning() AttemptStatus {
	for _, at := range slices.Backward(w.attempts) {
		if at.isRunning() {
			runsTasks := func(step reconcile.LocalStep) bool {
				return step.ID != environ.BatchStep && step.Phase == reconcile.PhaseRunning
			}
			return AttemptStatus{Number: at.Fence.GetAttempt(), RunsTasks: slices.ContainsFunc(at.Steps, runsTasks), LastStart: at.lastStart}
		}
	}
	return AttemptStatus{}
}

func (at *attempt) isRunning() bool { return at.Started && !at.Reaped }

func (at *attempt) addStep(order *nodev1.DesiredStep) {
	id := order.GetStep().GetId()
	at.Steps = append(at.Steps, reconcile.LocalStep{ID: id, Phase: reconcile.PhasePrepared})
	at.tasks[id] = &tasks{ranks: order.GetRanks()}
}

// step returns a step that the attempt has.
func (at *attempt) step(id uint32) *reconcile.LocalStep {
	return &at.Steps[slices.IndexFunc(at.Steps, func(step reconcile.LocalStep) bool { return step.ID == id })]
}
