package fsm

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// limitToComponents lowers the time limit of a new step to what is left to the components on which it runs.
func (m *Machine) limitToComponents(job *apiv1.Job, a *apiv1.Attempt, step *apiv1.Step) *apiv1.ErrorDetail {
	components := job.Spec.Resources.GetComponents()
	for _, g := range a.Placement.Groups {
		if int(g.Component) >= len(components) {
			continue
		}
		limitS := components[g.Component].ComponentTimeLimitS
		isOfStep := func(node uint32) bool { return slices.Contains(step.Unreported, node) }
		if limitS == 0 || limitS >= a.TimeLimitS || !slices.ContainsFunc(g.Nodes, isOfStep) {
			continue
		}
		ranS := uint32(suspension.Ran(a, m.s.StateTime()) / time.Second)
		if ranS >= limitS {
			return txn.Refuse("TIME_LIMIT_INVALID", txn.JobSubject(job.Id), "component %d of job %d has reached its time limit of %s", g.Component, job.Id, txn.FormatDuration(limitS))
		}
		step.Spec.TimeLimitS = min(cmp.Or(step.Spec.TimeLimitS, state.Unlimited), limitS-ranS)
	}
	return nil
}
