package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
)

// Draft returns a job as it would wait if it were submitted now; nil if its partition does not exist. ValidateSpec says whether it would be taken.
func Draft(v *View, spec *apiv1.JobSpec, p *apiv1.Principal) *apiv1.Job {
	partition := v.DefaultPartition()
	if len(spec.Partitions) > 0 {
		partition = v.Partition(spec.Partitions[0])
	}
	if partition == nil {
		return nil
	}
	spec = state.CopyJobSpec(spec)
	spec.Account, spec.Qos = quota.Named(v, spec, p)
	return &apiv1.Job{
		Id: v.NextJobID(), Spec: spec, Owner: &apiv1.JobOwner{Uid: p.GetUid(), Gid: p.GetGid(), User: p.GetName()},
		Status: &apiv1.JobStatus{
			State: jobPending, SubmitTime: v.Now(), Partition: partition.Name, Priority: priorityOf(spec), TimeLimitS: timeLimit(spec.TimeLimitS, partition),
		},
	}
}
