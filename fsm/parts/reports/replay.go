package reports

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has decisions that only the replay of an old log meets. It is frozen.

// checkExits compares the exits with the tasks that the node has. What is wrong is said and the rest is taken.
func (m *Manager) checkExits(step *apiv1.Step, node uint32, e *logv1.StepEnded) *apiv1.ErrorDetail {
	var reported uint64
	for _, x := range e.Exits {
		reported += uint64(x.Count)
		if uint64(x.FirstRank)+uint64(x.Count) > uint64(step.NumTasks) {
			return txn.Refuse("REPORT_MALFORMED", records.StepSubject(step.JobId, step.Id), "node %s reports rank %d; the step has %d tasks",
				m.State.Node(node).Spec.Name, uint64(x.FirstRank)+uint64(x.Count)-1, step.NumTasks)
		}
	}
	for _, g := range step.Placement.Groups {
		if slices.Contains(g.Nodes, node) && reported != uint64(g.Tasks) && !step.Ending {
			return txn.Refuse("REPORT_MALFORMED", records.StepSubject(step.JobId, step.Id), "node %s reports %d exits and has %d tasks of the step",
				m.State.Node(node).Spec.Name, reported, g.Tasks)
		}
	}
	return nil
}
