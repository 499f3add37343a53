package fsm

import (
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/state"
)

// An array is one record until its elements differ: then some get a record and an id of their own, and the others keep what they have. So a million
// elements that wait cost what one job does.

// part is a record for some elements of another one, not stored yet: whatever changes it first stores it.
func (m *Machine) part(job *apiv1.Job, some indexes.Set) (*apiv1.Job, *apiv1.ErrorDetail) {
	if m.s.NextJobID() == ^uint32(0) {
		return nil, txn.Refuse("JOB_IDS_EXHAUSTED", "jobs", "all job ids have been used")
	}
	next := state.CopyJob(job)
	next.Status = state.CopyJobStatus(job.Status)
	next.Id, next.Revision, next.Status.ArrayIndexes = m.s.NextJobID(), m.rev, some.String()
	return next, nil
}

// parted takes the elements that got a record of their own out of the one that stood for them.
func (m *Machine) parted(from uint32, rest indexes.Set) {
	m.s.TakeJobID()
	job := m.s.Job(from)
	blobs.Hold(m.tx(), blobs.OfSpec(job.Spec)...)
	blobs.Hold(m.tx(), outputs.OfStatus(job)...)
	var high indexes.Set
	if rest.Runs() > admission.MaxRuns {
		rest, high = rest.Halve()
	}
	m.changeJob(job, func(s *apiv1.JobStatus) { s.ArrayIndexes = rest.String() })
	if high.Empty() {
		return
	}
	if more, refusal := m.part(job, high); refusal == nil {
		m.s.TakeJobID()
		blobs.Hold(m.tx(), blobs.OfSpec(job.Spec)...)
		blobs.Hold(m.tx(), outputs.OfStatus(job)...)
		m.s.PutJob(more)
	}
}

// onElements changes those of a record's elements that are named, with a record of their own if there are others. A change that is refused, or
// changes nothing, leaves everything as it is.
func (m *Machine) onElements(job *apiv1.Job, named indexes.Set, change func(*apiv1.Job) *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	some, rest := state.Elements(job).Split(named)
	if rest.Empty() {
		return change(job)
	}
	if addsActiveJob := m.cmd.GetUpdateJobs() != nil && !state.Ended(job.Status.State); addsActiveJob {
		if refusal := admission.CheckUserJobs(m.tx(), job.Owner); refusal != nil {
			return refusal
		}
	}
	part, refusal := m.part(job, some)
	if refusal == nil {
		refusal = change(part)
	}
	if refusal == nil && m.s.Job(part.Id) != nil {
		m.parted(job.Id, rest)
	}
	return refusal
}

// checkElement checks what a placement says of arrays, and what the job must wait for besides nodes.
func (m *Machine) checkElement(p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	elements := state.Elements(job)
	switch {
	case p.ArrayIndex == nil && elements.Count() > 1:
		return txn.Refuse("PLACEMENT_INVALID", subject, "job %d stands for %d elements of an array; the placement names none", job.Id, elements.Count())
	case p.ArrayIndex != nil && !elements.Contains(*p.ArrayIndex):
		return txn.Refuse("ELEMENT_STALE", subject, "job %d does not stand for element %d of the array any more", job.Id, *p.ArrayIndex)
	case job.Status.Dependency != "":
		return txn.Refuse("JOB_DEPENDS", subject, "job %d waits for %s", job.Id, job.Status.Dependency)
	}
	if by, has := state.StartBy(job); has && m.now().Seconds > by {
		return txn.Refuse("DEADLINE_MISSED", subject, "job %d can't end before its deadline any more", job.Id)
	}
	array, most := job.Status.ArrayJobId, job.Spec.ArrayThrottle
	if placed := m.s.ArrayUse(array).Placed; array != 0 && most != 0 && job.Status.State == jobPending && placed >= most {
		return txn.Refuse("ARRAY_LIMIT", subject, "%d elements of array %d have nodes; %d may at a time", placed, array, most)
	}
	return nil
}

// placeElement places one element of a record that stands for several.
func (m *Machine) placeElement(p *logv1.Place, job *apiv1.Job) *logv1.Result {
	refusal := m.onElements(job, indexes.Of(p.GetArrayIndex()), func(one *apiv1.Job) *apiv1.ErrorDetail {
		m.takeNodes(p, one, nil)
		return nil
	})
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if rest := m.s.Job(job.Id); rest.Status.State == jobPending && rest.Status.PreemptedGpuS > 0 { // The element takes with it what was ended for it.
		m.changeJob(rest, func(s *apiv1.JobStatus) { s.PreemptedGpuS = 0 })
	}
	return &logv1.Result{Attempt: p.Attempt}
}

// target is a job, a whole array, or some elements of one that a command names.
type target struct {
	id      uint32
	records []uint32
	// some are the elements that are meant, of an array of which not all are.
	some indexes.Set
	// many: nobody is told that single ones were in no state for it, as long as others were.
	many bool
}

// targets resolves what a command names. The id of an array means all of its elements; active: those that have not ended, if there are any.
func (m *Machine) targets(ids []uint32, elements []*apiv1.ArrayElements, active bool) ([]target, []*apiv1.ErrorDetail) {
	var all []target
	var refusals []*apiv1.ErrorDetail
	for _, id := range ids {
		t := target{id: id, records: []uint32{id}}
		use := m.s.ArrayUse(id)
		isArray := use.Active > 0 || (use.Ended > 0 && !active)
		if isArray && !access.IsHiddenID(&m.s.View, m.cmd.Principal, id) {
			t.records, t.many = t.records[:0], true
			for job := range m.s.ArrayRecords(id, active) {
				t.records = append(t.records, job.Id)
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
		t := target{id: e.JobId, some: set, many: set.First() != set.Last()}
		for _, job := range m.s.ElementRecords(e.JobId, set, active) {
			t.records = append(t.records, job.Id)
		}
		if len(t.records) == 0 || access.IsHiddenID(&m.s.View, m.cmd.Principal, e.JobId) {
			refusals = append(refusals, m.noElement(e.JobId, set))
			continue
		}
		all = append(all, t)
	}
	return all, refusals
}

// noElement says why nothing can be done with elements.
func (m *Machine) noElement(array uint32, set indexes.Set) *apiv1.ErrorDetail {
	subject := "job " + elementName(array, set)
	if len(m.s.ElementRecords(array, set, false)) > 0 && !access.IsHiddenID(&m.s.View, m.cmd.Principal, array) {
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

// each changes the records that a command names, and tells which of what was named changed.
func (m *Machine) each(targets []target, change func(*apiv1.Job) *apiv1.ErrorDetail) (changed []uint32, refusals []*apiv1.ErrorDetail) {
	for _, t := range targets {
		done, limited := false, false
		var failed []*apiv1.ErrorDetail
		for _, id := range t.records {
			job, refusal := access.OwnedJob(m.tx(), id)
			if refusal == nil && t.some.Empty() {
				refusal = change(job)
			} else if refusal == nil {
				refusal = m.onElements(job, t.some, change)
			}
			if refusal == nil {
				done = true
			} else if refusal.Reason == "LIMIT_EXCEEDED" && m.s.Level() >= level.LimitsPerPartition { // That some have begun or ended is expected; this is not.
				failed, limited = append(failed[:0], refusal), true
			} else if len(failed) == 0 {
				failed = append(failed, refusal)
			}
		}
		if done {
			changed = append(changed, t.id)
		}
		if !done || !t.many || limited {
			refusals = append(refusals, failed...)
		}
	}
	return changed, refusals
}
