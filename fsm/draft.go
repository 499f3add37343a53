package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/internal/admission"
	"github.com/muster-hpc/muster/fsm/internal/records"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
)

// Draft returns a job as it would wait if it were submitted now; nil if one of its partitions does not exist. ValidateSpec says whether it would be taken.
func Draft(v *View, spec *apiv1.JobSpec, p *apiv1.Principal) *apiv1.Job {
	partitions, refusal := records.CandidatePartitions(v, spec)
	if refusal != nil {
		return nil
	}
	first := partitions[0]
	spec = state.CopyJobSpec(spec)
	spec.Account, spec.Qos = quota.Named(v, spec, p)
	job := &apiv1.Job{
		Id: v.NextJobID(), Spec: spec, Owner: &apiv1.JobOwner{Uid: p.GetUid(), Gid: p.GetGid(), User: p.GetName()},
		Status: &apiv1.JobStatus{
			State: jobPending, SubmitTime: v.Now(), Partition: first.Name, Priority: priorityOf(spec), TimeLimitS: admission.FirstTimeLimit(v, spec, first),
		},
	}
	if quota.Enforced(v) {
		_ = admission.ChoosePartition(v, job) // A QOS may shorten the time limit. Whether limits refuse the job is for Apply to say.
	}
	return job
}
