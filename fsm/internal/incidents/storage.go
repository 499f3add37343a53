package incidents

import (
	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// RecordStorageFault records an attempt that an outage or a lack of space has ended. It blames no node.
func RecordStorageFault(tx txn.Tx, a *apiv1.Attempt, fault *apiv1.StorageFault) {
	cause := "storage/UNREACHABLE"
	if fault.NeededBytes > 0 {
		cause = "storage/FULL"
	}
	var saved *apiv1.ResumePoint
	if candidates := checkpoint.Candidates(tx.State.Ledger(a.JobId), tx.State.Job(a.JobId).Spec.Checkpoint); len(candidates) > 0 {
		saved = checkpoint.Point(candidates[0])
	}
	put(tx, subjectOf(a), &apiv1.Incident{
		Kind: apiv1.Incident_KIND_FAILURE, Time: a.EndTime, Cause: cause, Message: fault.Message, JobIds: []uint32{a.JobId},
		LostGpuS: lostBy(a, saved, a.EndTime),
	})
}
