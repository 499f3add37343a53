package archive

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// ReasonArchiveMoved refuses a command whose ArchiveLookup is out of date. The refusal is not remembered under the request id.
const ReasonArchiveMoved = "ARCHIVE_MOVED"

// RefuseMoved returns the refusal with ReasonArchiveMoved.
func RefuseMoved() *apiv1.ErrorDetail {
	return txn.Refuse(ReasonArchiveMoved, "cluster", "jobs moved to or from the history store while the request was prepared; repeat it")
}

// UpdatedIDs returns the ids of the jobs and arrays that a request names.
func UpdatedIDs(request *apiv1.UpdateJobRequest) []uint32 {
	ids := append([]uint32(nil), request.GetJobIds()...)
	for _, elements := range request.GetElements() {
		ids = append(ids, elements.JobId)
	}
	return ids
}

// MayBeArchived reports whether a history store may have records of a job or array that the state lacks.
func MayBeArchived(v *state.View, id uint32) bool {
	if id == 0 || id >= v.NextJobID() || v.Archive().GetReleasedBatch() == 0 {
		return false
	}
	array := id
	if job := v.Job(id); job != nil {
		array = job.Status.ArrayJobId
	}
	return array != 0 && v.ArrayUse(array).Active == 0
}

// PutStandIns returns the stand-ins that it put into the state.
func PutStandIns(tx txn.Tx, lookup *logv1.ArchiveLookup) []*apiv1.Job {
	var standIns []*apiv1.Job
	for _, o := range lookup.GetOutcomes() {
		job := &apiv1.Job{
			Id: o.JobId, Revision: tx.Revision, Owner: &apiv1.JobOwner{Uid: o.Uid}, Spec: &apiv1.JobSpec{Array: o.Array, Account: o.Account},
			Status: &apiv1.JobStatus{
				State: o.State, StartTime: o.StartTime, OutputsBlob: o.OutputsBlob, ArrayJobId: o.ArrayJobId, ArrayIndexes: o.ArrayIndexes,
			},
		}
		// The state has the whole of an array that was recalled and requeued since the lookup.
		isOutdated := tx.State.Job(o.JobId) != nil || tx.State.ArrayUse(o.ArrayJobId).Active > 0
		if !isOutdated && isFinishedJob(tx.View(), job) {
			tx.State.PutStandIn(job)
			standIns = append(standIns, job)
		}
	}
	return standIns
}

// RemoveStandIns removes what PutStandIns returned.
func RemoveStandIns(tx txn.Tx, standIns []*apiv1.Job) {
	for _, job := range standIns {
		tx.State.RemoveStandIn(job)
	}
}
