package records

import (
	"iter"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// WithoutServices leaves the replicas of services out of some steps. They say nothing about a job's training or success.
func WithoutServices(v *state.View, steps iter.Seq[*apiv1.Step]) iter.Seq[*apiv1.Step] {
	return func(yield func(*apiv1.Step) bool) {
		for step := range steps {
			if !IsServiceStep(v, step) && !yield(step) {
				return
			}
		}
	}
}

// IsServiceStep reports whether a step, which may be nil, is the replica of a service.
func IsServiceStep(v *state.View, step *apiv1.Step) bool {
	return jobroles.IsReplica(step.GetSpec()) && jobroles.IsServiceStep(v.Job(step.JobId).Spec, step.Spec)
}

// LastWorkStep is View.LastStep without the replicas of services.
func LastWorkStep(v *state.View, job, attempt uint32) *apiv1.Step {
	last := v.LastStep(job, attempt)
	if !IsServiceStep(v, last) {
		return last
	}
	last = nil
	for step := range WithoutServices(v, v.AttemptSteps(job, attempt)) {
		if step.Id != state.BatchStep {
			last = step
		}
	}
	return last
}
