package outcome

import (
	"fmt"

	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// FindFailure returns the failure of a task here that ends its step on all nodes: a program that could not be executed, MPI processes that cannot
// go on, or an error where the user asked for that. nil if there is none, or if the step has no other tasks that could be ended. It is pure.
//
// The supervisor draws the same conclusion for the tasks of this node; those of the others would else wait for this node's last one.
func FindFailure(node string, order *nodev1.DesiredAttempt, state *supervisorv1.StepState) *nodev1.StepFailure {
	step := order.GetSteps()[0]
	if step.GetStep().GetNumTasks() < 2 {
		return nil
	}
	if message := state.GetFailure(); message != "" {
		return &nodev1.StepFailure{Sentence: Clip(message)}
	}
	kills := workorder.SourceOf(order).Options.GetKillOnBadExit()
	alone := len(step.GetRanks()) == int(step.GetStep().GetNumTasks())
	var first *apiv1.TaskExit
	for _, task := range state.GetTasks() {
		exit := task.GetExit()
		if exit == nil || exit.GetEndedBySupervisor() {
			alone = false // a task runs, or was ended because of the one that failed
			continue
		}
		bad := exit.GetLaunchError() != "" || kills && (exit.GetCode() != 0 || exit.GetSignal() != 0)
		if bad && first == nil {
			first = exit
		}
	}
	if first == nil || alone {
		return nil
	}
	return &nodev1.StepFailure{Sentence: Clip(explain(node, first)), OutOfMemory: first.GetOutOfMemory()}
}

// explain says how the task failed for which a step ends.
func explain(node string, exit *apiv1.TaskExit) string {
	how := ""
	switch {
	case exit.GetLaunchError() != "":
		return exit.GetLaunchError()
	case exit.GetOutOfMemory():
		how = "was killed because memory ran out"
	case exit.GetSignal() != 0:
		how = fmt.Sprintf("was ended by signal %d", exit.GetSignal())
	default:
		how = fmt.Sprintf("exited with exit code %d", exit.GetCode())
	}
	return fmt.Sprintf("task %d on node %s %s, which ends all tasks of the step (--kill-on-bad-exit)", exit.GetFirstRank(), node, how)
}

// FindFirstFailed is the first task that ended with an error by itself, and how. Supervisors of version 2 do not say which was the first: then it is
// known if it was the only one.
func FindFirstFailed(final *supervisorv1.StepState) (*supervisorv1.FirstFailure, *apiv1.TaskExit) {
	first := final.GetFirstFailure()
	var found *apiv1.TaskExit
	for _, task := range final.GetTasks() {
		exit := task.GetExit()
		if exit.GetCode() == 0 && exit.GetSignal() == 0 || exit.GetEndedBySupervisor() {
			continue
		}
		switch {
		case first != nil && first.GetRank() == task.GetRank():
			return first, exit
		case first == nil && found != nil:
			return nil, nil
		}
		found = exit
	}
	if first != nil || found == nil {
		return nil, nil
	}
	return &supervisorv1.FirstFailure{Rank: found.GetFirstRank()}, found
}

// ListEnds returns the ends of the tasks that have ended.
func ListEnds(state *supervisorv1.StepState) []*apiv1.TaskExit {
	var ends []*apiv1.TaskExit
	for _, task := range state.GetTasks() {
		if task.GetExit() != nil {
			ends = append(ends, task.GetExit())
		}
	}
	return ends
}

// FindLaunchError returns why a task could not be executed; "" if none says so.
func FindLaunchError(exits []*apiv1.TaskExit) string {
	for _, exit := range exits {
		if exit.GetLaunchError() != "" {
			return exit.LaunchError
		}
	}
	return ""
}

// HasBadExit reports whether a task has ended with an error or by a signal.
func HasBadExit(t *supervisorv1.TaskState) bool {
	return t.GetExit().GetCode() != 0 || t.GetExit().GetSignal() != 0
}
