package depend

import (
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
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

// Target is a job, a whole array, or some elements of one that a command names.
type Target struct {
	Id      uint32
	Records []uint32
	// Some are the elements that are meant, of an array of which not all are.
	Some indexes.Set
	// Many: nobody is told that single ones were in no state for it, as long as others were.
	Many bool
}

// ResolveTargets resolves what a command names. The id of an array means all of its elements; active: those that have not ended, if there are any.
func (m *Manager) ResolveTargets(ids []uint32, elements []*apiv1.ArrayElements, active bool) ([]Target, []*apiv1.ErrorDetail) {
	var all []Target
	var refusals []*apiv1.ErrorDetail
	for _, id := range ids {
		t := Target{Id: id, Records: []uint32{id}}
		use := m.State.ArrayUse(id)
		isArray := use.Active > 0 || (use.Ended > 0 && !active)
		if isArray && !access.IsHiddenID(m.View(), m.Caller(), id) {
			t.Records, t.Many = t.Records[:0], true
			for job := range m.State.ArrayRecords(id, active) {
				t.Records = append(t.Records, job.Id)
			}
		}
		all = append(all, t)
	}
	for _, e := range elements {
		set, err := indexes.Read(e.Indexes)
		if err != nil {
			refusals = append(refusals, txn.Refuse("ARRAY_INVALID", txn.JobSubject(e.JobId), "the elements %.100q of job %d can't be read: %s", e.Indexes, e.JobId, err))
			continue
		}
		t := Target{Id: e.JobId, Some: set, Many: set.First() != set.Last()}
		for _, job := range m.State.ElementRecords(e.JobId, set, active) {
			t.Records = append(t.Records, job.Id)
		}
		if len(t.Records) == 0 || access.IsHiddenID(m.View(), m.Caller(), e.JobId) {
			refusals = append(refusals, m.noElement(e.JobId, set))
			continue
		}
		all = append(all, t)
	}
	return all, refusals
}

// noElement says why nothing can be done with elements.
func (m *Manager) noElement(array uint32, set indexes.Set) *apiv1.ErrorDetail {
	subject := "job " + elementName(array, set)
	if len(m.State.ElementRecords(array, set, false)) > 0 && !access.IsHiddenID(m.View(), m.Caller(), array) {
		return txn.Refuse("JOB_ENDED", subject, "job %s has ended already", elementName(array, set))
	}
	return txn.Refuse("JOB_UNKNOWN", subject, "job %s does not exist", elementName(array, set))
}

// elementName writes elements as Slurm does: "17_3", "17_[2-5]".
func elementName(array uint32, set indexes.Set) string {
	if set.First() == set.Last() {
		return txn.JobSubject(array)[len("job "):] + "_" + set.String()
	}
	return txn.JobSubject(array)[len("job "):] + "_[" + set.List(shownElements) + "]"
}

// shownElements is how long a list of elements in a sentence may be.
const shownElements = 64

// ChangeEach changes the records that a command names, and tells which of what was named changed.
func (m *Manager) ChangeEach(targets []Target, change func(*apiv1.Job) *apiv1.ErrorDetail) (changed []uint32, refusals []*apiv1.ErrorDetail) {
	for _, t := range targets {
		done, limited := false, false
		var failed []*apiv1.ErrorDetail
		for _, id := range t.Records {
			job, refusal := access.OwnedJob(m.Tx, id)
			if refusal == nil && t.Some.Empty() {
				refusal = change(job)
			} else if refusal == nil {
				refusal = m.OnElements(job, t.Some, change)
			}
			if refusal == nil {
				done = true
			} else if refusal.Reason == "LIMIT_EXCEEDED" && m.State.Level() >= level.LimitsPerPartition { // That some have begun or ended is expected; this is not.
				failed, limited = append(failed[:0], refusal), true
			} else if len(failed) == 0 {
				failed = append(failed, refusal)
			}
		}
		if done {
			changed = append(changed, t.Id)
		}
		if !done || !t.Many || limited {
			refusals = append(refusals, failed...)
		}
	}
	return changed, refusals
}
