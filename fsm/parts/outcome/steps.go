package outcome

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// StepResult is what a step's exits come to.
type StepResult struct {
	State   apiv1.StepState
	Exit    Exit
	Message string
}

// ClassOf returns what the end of the first step means for the attempt.
func ClassOf(s apiv1.StepState) apiv1.FailureClass {
	switch s {
	case apiv1.StepState_STEP_STATE_COMPLETED:
		return apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	case apiv1.StepState_STEP_STATE_CANCELLED:
		return apiv1.FailureClass_FAILURE_CLASS_CANCELLED
	case apiv1.StepState_STEP_STATE_TIMEOUT:
		return apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	case apiv1.StepState_STEP_STATE_NODE_FAIL:
		return records.ClassHardware
	case apiv1.StepState_STEP_STATE_OUT_OF_MEMORY:
		return apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	case apiv1.StepState_STEP_STATE_FAILED:
		return apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	default:
		panic("fsm: step state " + s.String() + " is not final")
	}
}

// endedByItself reports whether every task of a step that was to end with its job had ended already, of its own: then
// the order came too late and the exits say how it ended. (A script's srun may hear of the exits before they are committed, and the
// script's own end may then overtake them.)
func endedByItself(step *apiv1.Step) bool {
	if step.FinalState != apiv1.StepState_STEP_STATE_CANCELLED {
		return false
	}
	var known uint32
	for _, x := range step.Exits {
		if x.EndedBySupervisor {
			return false
		}
		known += x.Count
	}
	return known == step.NumTasks
}

// ResultOf computes a step's end from its exits: the highest code, and the highest signal if no task returned a code. Tasks that
// a supervisor ended count only if there are no others: they died of somebody else's fault.
func ResultOf(step *apiv1.Step) StepResult {
	own := slices.ContainsFunc(step.Exits, func(x *apiv1.TaskExit) bool { return !x.EndedBySupervisor })
	r := StepResult{State: apiv1.StepState_STEP_STATE_COMPLETED}
	memory := false
	for _, x := range step.Exits {
		memory = memory || x.OutOfMemory
		if own && x.EndedBySupervisor {
			continue
		}
		code := x.Code
		if x.LaunchError != "" {
			code = max(code, 1)
			r.Message = cmp.Or(r.Message, x.LaunchError)
		}
		r.Exit.Code, r.Exit.Signal = max(r.Exit.Code, code), max(r.Exit.Signal, x.Signal)
	}
	if r.Exit.Code != 0 {
		r.Exit.Signal = 0
	}
	switch {
	case step.FinalState != apiv1.StepState_STEP_STATE_UNSPECIFIED && !endedByItself(step):
		r.State = step.FinalState
	case memory:
		r.State = apiv1.StepState_STEP_STATE_OUT_OF_MEMORY
	case r.Exit != Exit{}:
		r.State = apiv1.StepState_STEP_STATE_FAILED
	case len(step.Exits) == 0:
		// No node said how its tasks ended: they are gone with their nodes.
		r.State = apiv1.StepState_STEP_STATE_NODE_FAIL
	}
	return r
}

// FailIfTasksWereKilled keeps a step from completing of which a supervisor has killed tasks without an order, for example because
// another task exited with 0 and left them waiting at a barrier. srun fails then, too.
func FailIfTasksWereKilled(step *apiv1.Step, r StepResult) StepResult {
	for _, x := range step.Exits {
		if killed := (Exit{Code: x.Code, Signal: x.Signal}); r.State == apiv1.StepState_STEP_STATE_COMPLETED && killed != (Exit{}) {
			r.State, r.Exit = apiv1.StepState_STEP_STATE_FAILED, killed
		}
	}
	return r
}

// StepStateFor returns the state of steps that end with their attempt.
func StepStateFor(class apiv1.FailureClass) apiv1.StepState {
	switch class {
	case apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:
		return apiv1.StepState_STEP_STATE_TIMEOUT
	case records.ClassHardware, records.ClassControlPlane:
		return apiv1.StepState_STEP_STATE_NODE_FAIL
	case records.ClassLaunch:
		return apiv1.StepState_STEP_STATE_FAILED
	default:
		return apiv1.StepState_STEP_STATE_CANCELLED
	}
}
