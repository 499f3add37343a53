package depend

import (
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// An array is one record until its elements differ: then some get a record and an id of their own, and the others keep what they have. So a million
// elements that wait cost what one job does.

// copyElements is a record for some elements of another one, not stored yet: whatever changes it first stores it.
func (m *Manager) copyElements(job *apiv1.Job, some indexes.Set) (*apiv1.Job, *apiv1.ErrorDetail) {
	if m.State.NextJobID() == ^uint32(0) {
		return nil, txn.Refuse("JOB_IDS_EXHAUSTED", "jobs", "all job ids have been used")
	}
	next := state.CopyJob(job)
	next.Status = state.CopyJobStatus(job.Status)
	next.Id, next.Revision, next.Status.ArrayIndexes = m.State.NextJobID(), m.Revision, some.String()
	return next, nil
}

// TakeElementsOut takes the elements that got a record of their own out of the one that stood for them.
func (m *Manager) TakeElementsOut(from uint32, rest indexes.Set) {
	m.State.TakeJobID()
	job := m.State.Job(from)
	blobs.Hold(m.Tx, blobs.OfSpec(job.Spec)...)
	blobs.Hold(m.Tx, outputs.OfStatus(job)...)
	var high indexes.Set
	if rest.Runs() > admission.MaxRuns {
		rest, high = rest.Halve()
	}
	m.ChangeJob(job, func(s *apiv1.JobStatus) { s.ArrayIndexes = rest.String() })
	if high.Empty() {
		return
	}
	if more, refusal := m.copyElements(job, high); refusal == nil {
		m.State.TakeJobID()
		blobs.Hold(m.Tx, blobs.OfSpec(job.Spec)...)
		blobs.Hold(m.Tx, outputs.OfStatus(job)...)
		m.State.PutJob(more)
	}
}

// OnElements changes those of a record's elements that are named, with a record of their own if there are others. A change that is refused, or
// changes nothing, leaves everything as it is.
func (m *Manager) OnElements(job *apiv1.Job, named indexes.Set, change func(*apiv1.Job) *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	some, rest := state.Elements(job).Split(named)
	if rest.Empty() {
		return change(job)
	}
	if addsActiveJob := m.Command.GetUpdateJobs() != nil && !state.Ended(job.Status.State); addsActiveJob {
		if refusal := admission.CheckUserJobs(m.Tx, job.Owner); refusal != nil {
			return refusal
		}
	}
	part, refusal := m.copyElements(job, some)
	if refusal == nil {
		refusal = change(part)
	}
	if refusal == nil && m.State.Job(part.Id) != nil {
		m.TakeElementsOut(job.Id, rest)
	}
	return refusal
}
