package state

import (
	"iter"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// archiveKey is the key of the only entry of kind EntryArchive.
var archiveKey = EntryArchive.Key("cluster")

// Archive returns what the state knows of the history stores; nil before the first batch.
func (v *View) Archive() *logv1.Archive { return v.Entry(archiveKey).GetArchive() }

// PutArchive replaces what the state knows of the history stores.
func (s *State) PutArchive(archive *logv1.Archive) {
	s.PutEntry(&logv1.Entry{Key: archiveKey, Revision: s.revision, Item: &logv1.Entry_Archive{Archive: archive}})
}

// ScanEndedJobs is ScanJobs for the jobs that have ended. It unpacks no other job, so a long queue costs little.
func (v *View) ScanEndedJobs(from uint32) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		if v.jobs.Len() == v.active.Len() {
			return
		}
		var buffer jobBuffer
		for _, stored := range v.jobs.From(from) {
			if Ended(stored.state()) && !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}

func (s storedJob) state() apiv1.JobState {
	if s.packed != nil {
		return s.packed.status.State
	}
	return s.whole.Status.State
}

// ArchivedJob returns a job with its attempts, steps and ledger, as a history store keeps it; nil if there is no such job.
func (v *View) ArchivedJob(id uint32) *logv1.ArchivedJob {
	job := v.Job(id)
	if job == nil {
		return nil
	}
	return &logv1.ArchivedJob{Job: job, Attempts: slices.Collect(v.Attempts(id)), Steps: slices.Collect(v.Steps(id)), Checkpoints: v.Ledger(id)}
}

// PutArchivedJob stores the records of a finished job. It does not count references to blobs.
func (s *State) PutArchivedJob(record *logv1.ArchivedJob) {
	s.PutJob(record.Job)
	for _, attempt := range record.Attempts {
		s.PutAttempt(attempt)
	}
	for _, step := range record.Steps {
		s.PutStep(step)
	}
	if len(record.Checkpoints) > 0 {
		s.PutLedger(&logv1.Ledger{JobId: record.Job.Id, Revision: record.Job.Revision, Checkpoints: record.Checkpoints})
	}
}

// PutStandIn makes a finished job visible to the rest of one command. RemoveStandIn must follow before the command ends, and then
// neither has left a trace.
func (s *State) PutStandIn(job *apiv1.Job) {
	s.jobs.Put(job.Id, storedJob{whole: job})
	s.indexElements(nil, job)
}

// RemoveStandIn undoes PutStandIn.
func (s *State) RemoveStandIn(job *apiv1.Job) {
	s.indexElements(job, nil)
	s.jobs.Delete(job.Id)
}

// WithOnlyJobs returns a view whose only jobs are the given ones, and leaves v as it is. Everything else is v's, blobs, revision and
// digest included: the result serves to answer a read of those jobs, and must not reach a cache.
func (v *View) WithOnlyJobs(records ...*logv1.ArchivedJob) *View {
	few := New()
	for _, record := range records {
		few.PutArchivedJob(record)
	}
	only := *v
	only.jobs, only.attempts, only.steps, only.ledgers = few.jobs, few.attempts, few.steps, few.ledgers
	only.pending, only.active, only.needy, only.byState = few.pending, few.active, few.needy, few.byState
	only.unjudged = few.unjudged
	only.live, only.keeping, only.onNode, only.liveSteps = few.live, few.keeping, few.onNode, few.liveSteps
	only.arrays, only.elements = few.arrays, few.elements
	only.waiting, only.names, only.deadlines = few.waiting, few.names, few.deadlines
	return &only
}
