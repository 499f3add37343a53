package outcome

import (
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

func TestAFailedTaskEndsItsStepEverywhereOnlyIfItIsMeantTo(t *testing.T) {
	tasks := func(exits ...*apiv1.TaskExit) *supervisorv1.StepState {
		state := &supervisorv1.StepState{}
		for rank, exit := range exits {
			if exit = proto.CloneOf(exit); exit != nil {
				exit.FirstRank = uint32(rank)
			}
			state.Tasks = append(state.Tasks, &supervisorv1.TaskState{Rank: uint32(rank), Exit: exit})
		}
		return state
	}
	good, bad, killed := &apiv1.TaskExit{}, &apiv1.TaskExit{Code: 3}, &apiv1.TaskExit{Signal: 15, EndedBySupervisor: true}
	for name, test := range map[string]struct {
		total uint32
		kill  bool
		state *supervisorv1.StepState
		want  string
	}{
		"all run":                       {2, true, tasks(nil, nil), ""},
		"a good end":                    {2, true, tasks(good, nil), ""},
		"a bad end beside one who runs": {2, true, tasks(nil, bad), "task 1 on node n1 exited with exit code 3, which ends all tasks of the step (--kill-on-bad-exit)"},
		"not asked for":                 {2, false, tasks(nil, bad), ""},
		"the only task":                 {1, true, tasks(bad), ""},
		"all failed by themselves":      {2, true, tasks(bad, bad), ""},
		"others are on other nodes":     {4, true, tasks(bad, bad), "task 0 on node n1 exited with exit code 3, which ends all tasks of the step (--kill-on-bad-exit)"},
		"the other was ended for it":    {2, true, tasks(killed, bad), "task 1 on node n1 exited with exit code 3, which ends all tasks of the step (--kill-on-bad-exit)"},
		"ended by an order":             {2, true, tasks(killed, killed), ""},
		"by a signal":                   {2, true, tasks(&apiv1.TaskExit{Signal: 11}, nil), "task 0 on node n1 was ended by signal 11, which ends all tasks of the step (--kill-on-bad-exit)"},
		"MPI cannot go on":              {2, false, &supervisorv1.StepState{Failure: "Task 1 aborted the step with exit code 7."}, "Task 1 aborted the step with exit code 7."},
		"no such program":               {2, false, tasks(&apiv1.TaskExit{Code: 2, LaunchError: "execve(): x: No such file or directory"}, nil), "execve(): x: No such file or directory"},
	} {
		order := &nodev1.DesiredAttempt{Job: &apiv1.Job{Spec: &apiv1.JobSpec{}}, Steps: []*nodev1.DesiredStep{{
			Step:  &apiv1.Step{NumTasks: test.total, Spec: &apiv1.StepSpec{Args: []string{"x"}, TaskOptions: &apiv1.TaskOptions{KillOnBadExit: test.kill}}},
			Ranks: []uint32{0, 1}[:len(test.state.GetTasks())],
		}}}
		if got := FindFailure("n1", order, test.state).GetSentence(); got != test.want {
			t.Errorf("%s: %q", name, got)
		}
	}
}
