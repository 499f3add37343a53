package archive

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// MaxRecallBytes bounds the encoded jobs and blobs of one RecallJobs, so that it fits into a log entry.
	MaxRecallBytes = 200 << 10
	// recallHold keeps a recalled job out of batches for twice the default deadline of the request that needs it.
	recallHold = time.Minute
	// maxRecentRecalls is twice the jobs that one request may name.
	maxRecentRecalls = 20_000
)

// RecentlyRecalled returns the ids of the jobs and arrays that no batch takes at a time.
func RecentlyRecalled(v *state.View, now time.Time) map[uint32]bool {
	recalled := map[uint32]bool{} // only looked up
	for _, recall := range v.Archive().GetRecalls() {
		if isRecent(recall, now) {
			recalled[recall.JobId] = true
		}
	}
	return recalled
}

func isRecent(recall *logv1.RecentRecall, now time.Time) bool {
	return now.Sub(recall.Time.AsTime()) < recallHold
}

// RecallJobs puts archived jobs back, all or none.
func RecallJobs(tx txn.Tx, c *logv1.RecallJobs) *logv1.Result {
	for _, blob := range c.Blobs {
		if !blobs.Recall(tx, blob) {
			return txn.Refused(RefuseMoved())
		}
	}
	for _, record := range c.Jobs {
		if refusal := checkRecalledJob(tx.View(), record); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	result := &logv1.Result{}
	var held []uint32
	for _, record := range c.Jobs {
		job := record.Job // decoded from the entry a moment ago, so it belongs to nobody else
		if tx.State.Job(job.Id) != nil {
			continue
		}
		job.Revision = tx.Revision
		tx.State.PutArchivedJob(record)
		blobs.Hold(tx, BlobsOf(record)...)
		result.JobIds = append(result.JobIds, job.Id)
		held = append(held, state.Array(job))
	}
	if len(held) > 0 {
		noteRecalls(tx, held)
	}
	return result
}

// checkRecalledJob refuses a record that the state could not have held when it was released.
func checkRecalledJob(v *state.View, record *logv1.ArchivedJob) *apiv1.ErrorDetail {
	job := record.GetJob()
	if !isFinishedJob(v, job) || !hasFinishedParts(record) {
		return txn.Refuse("COMMAND_MALFORMED", txn.JobSubject(job.GetId()), "the archived record of job %d is not that of a finished job", job.GetId())
	}
	for _, sha := range BlobsOf(record) {
		if v.Blob(sha) == nil {
			return RefuseMoved()
		}
	}
	return nil
}

// isFinishedJob checks what the state's indexes rely on.
func isFinishedJob(v *state.View, job *apiv1.Job) bool {
	hasParts := job.GetSpec() != nil && job.GetOwner() != nil && job.GetStatus() != nil
	if !hasParts || job.Id == 0 || job.Id >= v.NextJobID() || !state.Ended(job.Status.State) {
		return false
	}
	if job.Status.ArrayJobId == 0 {
		return job.Status.ArrayIndexes == ""
	}
	_, err := indexes.Read(job.Status.ArrayIndexes)
	return err == nil
}

func hasFinishedParts(record *logv1.ArchivedJob) bool {
	id := record.Job.Id
	isBadAttempt := func(a *apiv1.Attempt) bool {
		return a.JobId != id || a.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED || a.Revision == nil
	}
	isBadStep := func(s *apiv1.Step) bool { return s.JobId != id || !state.StepEnded(s.State) || s.Revision == nil }
	return len(record.Attempts) == int(record.Job.Status.Attempt) &&
		!slices.ContainsFunc(record.Attempts, isBadAttempt) && !slices.ContainsFunc(record.Steps, isBadStep)
}

func noteRecalls(tx txn.Tx, ids []uint32) {
	slices.Sort(ids)
	ids = slices.Compact(ids)
	changeArchive(tx, func(archive *logv1.Archive) {
		recalls := slices.DeleteFunc(archive.Recalls, func(r *logv1.RecentRecall) bool {
			_, isRenewed := slices.BinarySearch(ids, r.JobId)
			return isRenewed
		})
		for _, id := range ids {
			recalls = append(recalls, &logv1.RecentRecall{JobId: id, Time: tx.Now()})
		}
		archive.Recalls = recalls[max(0, len(recalls)-maxRecentRecalls):]
		archive.Moves++
	})
}
