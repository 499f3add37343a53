package srun

import (
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// withoutPreference returns a job's request as that of its step. Preferred features only choose the job's nodes.
func withoutPreference(r *apiv1.ResourceRequest) *apiv1.ResourceRequest {
	if r.GetPrefer() == "" {
		return r
	}
	step := proto.CloneOf(r)
	step.Prefer = ""
	return step
}
