package srun

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/proto/advisory"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// withoutPreference returns a job's request as that of its step. A cluster below feature level 8 takes the job without its
// preferred features, and would refuse the step with them.
func withoutPreference(r *apiv1.ResourceRequest) *apiv1.ResourceRequest {
	if r.GetPrefer() == "" {
		return r
	}
	step := proto.CloneOf(r)
	step.Prefer = ""
	return step
}

// dropAdvice clears what a cluster below feature level 9 would refuse of a step, and reports whether there was any.
func (r *run) dropAdvice(step *apiv1.StepSpec) (dropped bool) {
	for _, part := range append([]*apiv1.StepSpec{step}, step.Parts...) {
		for _, warning := range advisory.DropForLevel8(&apiv1.JobSpec{Resources: part.Resources, WarnSignal: part.WarnSignal}) {
			r.s.Line("warning: %s", warning)
			dropped = true
		}
	}
	return dropped
}
