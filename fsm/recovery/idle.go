package recovery

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// JudgeIdleGPUs applies Settings.idle_gpus to an attempt whose GPUs have all been idle for so long. A job in a reservation is never
// cancelled, because no other job could use its nodes.
func JudgeIdleGPUs(settings *apiv1.Settings, job *apiv1.Job, a *apiv1.Attempt, idleS uint32) (flags, cancels bool) {
	if suspension.Holds(a.GetSuspension()) {
		return false, false
	}
	idleS -= uint32(min(uint64(idleS), a.GetSuspension().GetBeforeMs()/1000))
	policy := settings.GetIdleGpus()
	if policy == nil || idleS < policy.FlagAfterS {
		return false, false
	}
	isExempt := a.Reservation != "" || slices.Contains(policy.ExemptPartitions, job.Status.Partition)
	return true, policy.CancelAfterS != 0 && idleS >= policy.CancelAfterS && !isExempt
}
