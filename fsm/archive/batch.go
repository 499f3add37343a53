package archive

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Finished jobs leave the state in two commands. OpenBatch names them, every controller copies them from its own state to its own
// history store, and ReleaseBatch removes those that have not changed in between. Package ops/archive does the copying.
//
// Invariant: an array with an element that has not ended has all its records in the state. Dependencies rely on that.

const (
	// MaxBatchJobs bounds a batch, so that releasing it holds up Apply for tens of milliseconds at most.
	MaxBatchJobs = 2000

	// defaultArchiveAfterS is Slurm's MinJobAge, after which squeue and scontrol no longer list a finished job.
	defaultArchiveAfterS = 300
	// defaultHistoryRetentionS covers this year's and last year's accounting.
	defaultHistoryRetentionS = 2 * 365 * 24 * 3600
)

// ArchiveDelay returns how long after its end a job moves to the history stores.
func ArchiveDelay(v *state.View) time.Duration {
	settings := v.Settings()
	return time.Duration(min(cmp.Or(settings.ArchiveAfterS, defaultArchiveAfterS), settings.FinishedJobRetentionS)) * time.Second
}

// HistoryRetention returns how long the history stores keep what has moved there.
func HistoryRetention(v *state.View) time.Duration {
	settings := v.Settings()
	return time.Duration(cmp.Or(settings.HistoryRetentionS, max(defaultHistoryRetentionS, settings.FinishedJobRetentionS))) * time.Second
}

// MayLeaveState reports whether nothing that goes on needs a job's records.
func MayLeaveState(v *state.View, job *apiv1.Job) bool {
	status := job.GetStatus()
	if !state.Ended(status.GetState()) || status.Completing || status.EndTime == nil {
		return false
	}
	if status.ArrayJobId != 0 && v.ArrayUse(status.ArrayJobId).Active > 0 {
		return false
	}
	if v.Level() >= level.BoundedEntries && v.IsAwaited(job) { // A stored review has yet to tell the waiting jobs.
		return false
	}
	if len(status.VerifiedCheckpoints.GetActiveJobIds()) > 0 { // Their ends release pins, and may submit the last evaluation.
		return false
	}
	for attempt := range v.Attempts(job.Id) {
		if attempt.State != apiv1.AttemptState_ATTEMPT_STATE_ENDED || attempt.KeepUntil != nil {
			return false
		}
	}
	return true
}

// BatchRecord returns a job of the open batch; nil if the job has changed since the batch was opened. Whatever ReleaseBatch removes
// is therefore what every controller copied, at whichever revision it looked.
func BatchRecord(v *state.View, id uint32) *logv1.ArchivedJob {
	record := v.ArchivedJob(id)
	if record == nil {
		return nil
	}
	opened := v.Archive().GetOpen().GetRevision()
	isLater := func(revision *apiv1.Revision) bool { return records.CompareRevisions(revision, opened) > 0 }
	hasChanged := isLater(record.Job.Revision) || isLater(v.LedgerRecord(id).GetRevision()) ||
		slices.ContainsFunc(record.Attempts, func(a *apiv1.Attempt) bool { return isLater(a.Revision) }) ||
		slices.ContainsFunc(record.Steps, func(s *apiv1.Step) bool { return isLater(s.Revision) })
	if hasChanged {
		return nil
	}
	return record
}

// BlobsOf returns the hash of each reference that a job holds to a blob. A hash may occur several times.
func BlobsOf(record *logv1.ArchivedJob) []string {
	hashes := append(outputs.OfStatus(record.Job), blobs.OfSpec(record.Job.Spec)...)
	for _, attempt := range record.Attempts {
		hashes = append(hashes, attempt.OutputsBlob, attempt.ScriptBlob)
	}
	for _, step := range record.Steps {
		hashes = append(hashes, step.Spec.GetEnvironmentBlob())
	}
	return slices.DeleteFunc(hashes, func(sha string) bool { return sha == "" })
}

// changeArchive stores a changed copy of what the state knows of the history stores.
func changeArchive(tx txn.Tx, change func(*logv1.Archive)) {
	archive := &logv1.Archive{}
	if known := tx.State.Archive(); known != nil {
		archive = proto.CloneOf(known)
	}
	archive.Recalls = slices.DeleteFunc(archive.Recalls, func(r *logv1.RecentRecall) bool { return !isRecent(r, tx.State.StateTime()) })
	change(archive)
	tx.State.PutArchive(archive)
}

// OpenBatch names the jobs that may leave the state, for the controllers to copy. It replaces an open batch.
func OpenBatch(tx txn.Tx, c *logv1.OpenBatch) *logv1.Result {
	if len(c.JobIds) > MaxBatchJobs {
		return txn.Refused(txn.Refuse("TOO_MANY", "jobs", "a batch has at most %d jobs, this one has %d", MaxBatchJobs, len(c.JobIds)))
	}
	recalled := RecentlyRecalled(tx.View(), tx.State.StateTime())
	batch := &logv1.ArchiveBatch{Revision: tx.Revision, AuditThrough: tx.State.LastAuditNumber()}
	for _, id := range c.JobIds {
		if job := tx.State.Job(id); MayLeaveState(tx.View(), job) && !recalled[state.Array(job)] {
			batch.JobIds = append(batch.JobIds, id)
		}
	}
	changeArchive(tx, func(archive *logv1.Archive) {
		batch.Batch = max(records.Nanos(tx.Now()), archive.LastBatch+1)
		archive.Open, archive.LastBatch = batch, batch.Batch
	})
	return &logv1.Result{}
}

// ReleaseBatch removes the jobs of the open batch that have not changed, and the audit records that it covers.
func ReleaseBatch(tx txn.Tx, c *logv1.ReleaseBatch) *logv1.Result {
	batch := tx.State.Archive().GetOpen()
	if batch == nil || batch.Batch != c.Batch {
		return txn.Refused(txn.Refuse("BATCH_STALE", "cluster", "batch %d is not open", c.Batch))
	}
	result := &logv1.Result{}
	latestEnd := tx.State.Archive().LatestEndTime
	for _, id := range batch.JobIds {
		record := BatchRecord(tx.View(), id)
		if record == nil || !MayLeaveState(tx.View(), record.Job) {
			continue
		}
		if end := record.Job.Status.EndTime; records.Later(end, latestEnd) {
			latestEnd = end
		}
		hashes := BlobsOf(record)
		blobs.Release(tx, hashes...)
		blobs.RemoveUnused(tx, hashes)
		tx.State.RemoveJob(id)
		result.JobIds = append(result.JobIds, id)
	}
	tx.State.RemoveAuditRecords(batch.AuditThrough)
	changeArchive(tx, func(archive *logv1.Archive) {
		archive.Open, archive.ReleasedBatch, archive.LatestEndTime = nil, batch.Batch, latestEnd
		if len(result.JobIds) > 0 {
			archive.Moves++
		}
	})
	return result
}
