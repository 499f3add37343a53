package node

import (
	"cmp"
	"slices"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// awaitedLevel is the feature level from which controllers accept ActualAttempt.runs_prolog and awaited.
const awaitedLevel = 9

// patientChecksLevel is the feature level from which the first node can hold the prepare timeout.
const patientChecksLevel = 10

// actual describes everything on the node that is not settled. a.mu is held.
func (a *Agent) actual() []*nodev1.ActualAttempt {
	var all []*nodev1.ActualAttempt
	orders := make(map[attemptKey]*nodev1.DesiredAttempt, len(a.control.desired))
	for _, order := range a.control.desired {
		orders[keyOf(order.GetJob().GetId(), order.GetFence())] = order
	}
	for key, at := range a.openAttempts() {
		actual := &nodev1.ActualAttempt{
			JobId: key.job, Fence: at.record.GetFence(), State: at.state(orders[key]), Address: a.cfg.Spec.GetTaskAddress(),
		}
		actual.Storage = at.storageToReport(orders[key])
		looked, isDecided := true, true
		if order := orders[key]; order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED {
			actual.Resume, looked = a.checkpoints.CheckResume(at.describe(order, a.control.settings))
			actual.LocalResume, isDecided = a.checkpoints.ChooseLocal(order)
		}
		actual.FetchesLocalCheckpoint = !isDecided && a.checkpoints.Local().IsFetching(key.job, at.record.GetFence())
		if looked = looked && isDecided; !looked && actual.State == nodev1.WorkState_WORK_STATE_PREPARED {
			actual.State = nodev1.WorkState_WORK_STATE_PREPARING
		}
		if orders[key].GetFeatureLevel() >= awaitedLevel {
			actual.RunsProlog, actual.Awaited = at.slowPrologs+at.storageWaits > 0, at.describeAwaited(actual.State, looked)
		}
		if actual.FetchesLocalCheckpoint {
			actual.Awaited = "another node's fetch of a local checkpoint"
		}
		if orders[key].GetFeatureLevel() >= patientChecksLevel && a.checkpoints.IsChecking(at.describe(orders[key], a.control.settings).Name) {
			actual.FetchesLocalCheckpoint = true // To the controllers it only means that this node bounds the wait.
		}
		for _, s := range at.steps {
			if s.phase.over() && s.reported && s.settled != 0 {
				continue // a long script has thousands of them
			}
			own := &nodev1.ActualStep{StepId: s.id, State: s.state(), Port: s.record.GetPort(), PmiPort: s.pmiPort, AlivePort: s.alivePort}
			own.ImageProgress = clip(s.imageProgress.String())
			if !s.phase.over() || s.final.GetFailure() != "" { // other failures are seen from the report of its end
				own.Failure = s.failure
			}
			actual.Steps = append(actual.Steps, own)
		}
		slices.SortFunc(actual.Steps, func(x, y *nodev1.ActualStep) int { return cmp.Compare(x.StepId, y.StepId) })
		all = append(all, actual)
	}
	slices.SortFunc(all, func(x, y *nodev1.ActualAttempt) int {
		return cmp.Or(cmp.Compare(x.JobId, y.JobId), CompareFences(x.Fence, y.Fence))
	})
	return all
}

// describeAwaited says what the preparation of an attempt or of one of its steps waits for. a.mu is held.
func (at *attempt) describeAwaited(state nodev1.WorkState, hasCheckedResume bool) string {
	if at.slowPrologs > 0 {
		return "the prolog or a health check"
	}
	for _, s := range at.steps {
		switch {
		case s.phase != PhasePreparing:
		case s.stages.indexOf(stageFetched) >= 0:
			return "the step's supervisor"
		case s.stages.indexOf(stageRecorded) >= 0:
			return "the job's directories, script and environment"
		default:
			return "the user lookup or the agent's directory"
		}
	}
	switch {
	case state != nodev1.WorkState_WORK_STATE_PREPARING:
		return ""
	case !hasCheckedResume:
		return "the check of the job's checkpoints"
	}
	return "the user lookup or the job's directories"
}

// state is how far the attempt is under its order, nil if none is known: prepared when all steps that the order names are
// here and are, or after the prolog if it names none. Without an order nobody knows what is missing: an agent that was killed
// may have forgotten steps.
func (at *attempt) state(order *nodev1.DesiredAttempt) nodev1.WorkState {
	switch {
	case at.record.GetReaped():
		return nodev1.WorkState_WORK_STATE_ENDED
	case at.reaping || at.ended:
		return nodev1.WorkState_WORK_STATE_ENDING
	case at.record.GetStartBootNs() != 0:
		return nodev1.WorkState_WORK_STATE_RUNNING
	}
	for _, s := range at.steps {
		if s.phase != PhasePrepared {
			return nodev1.WorkState_WORK_STATE_PREPARING
		}
	}
	for _, want := range order.GetSteps() {
		if at.steps[want.GetStep().GetId()] == nil {
			return nodev1.WorkState_WORK_STATE_PREPARING
		}
	}
	if order == nil || len(order.GetSteps()) == 0 && !at.vetted {
		return nodev1.WorkState_WORK_STATE_PREPARING
	}
	return nodev1.WorkState_WORK_STATE_PREPARED
}

func (s *step) state() nodev1.WorkState {
	switch {
	case s.phase.over():
		return nodev1.WorkState_WORK_STATE_ENDED
	case s.end != nil:
		return nodev1.WorkState_WORK_STATE_ENDING
	case s.phase == PhasePrepared, s.phase == PhaseStarting:
		return nodev1.WorkState_WORK_STATE_PREPARED
	case s.phase == PhaseRunning:
		return nodev1.WorkState_WORK_STATE_RUNNING
	}
	return nodev1.WorkState_WORK_STATE_PREPARING
}
