package jobquery

import (
	"iter"
	"slices"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// fewRecords is how many records of arrays a listing looks up by themselves. Of more it looks through all jobs, page by page.
const fewRecords = 20_000

// named tells whether a job is one of those that a filter names, by its id, that of its array, or its elements.
func (m *matcher) named(job *apiv1.Job) bool {
	if len(m.ids) == 0 && len(m.elements) == 0 {
		return true
	}
	if _, ok := slices.BinarySearch(m.ids, job.Id); ok {
		return true
	}
	array := job.Status.GetArrayJobId()
	if array == 0 {
		return false
	}
	if _, ok := slices.BinarySearch(m.ids, array); ok && !m.hasExactIDs {
		return true
	}
	if some, ok := m.elements[array]; ok {
		in, _ := state.Elements(job).Split(some)
		return !in.Empty()
	}
	return false
}

// meant returns the elements of a record that a filter means: all, unless it names some.
func (m *matcher) meant(job *apiv1.Job) indexes.Set {
	set := state.Elements(job)
	some, named := m.elements[job.Status.ArrayJobId]
	if _, whole := slices.BinarySearch(m.ids, job.Status.ArrayJobId); !named || whole {
		return set
	}
	set, _ = set.Split(some)
	return set
}

// records yields the jobs that a filter names by id, from an id on.
func (m *matcher) records(from uint32) iter.Seq[*apiv1.Job] {
	var ids []uint32
	add := func(job *apiv1.Job) bool {
		if job != nil && job.Id >= from {
			ids = append(ids, job.Id)
		}
		return len(ids) <= fewRecords
	}
	for _, id := range m.ids {
		if use := m.view.ArrayUse(id); use == (state.ArrayUse{}) || m.hasExactIDs {
			if job := m.view.Job(id); job != nil && id >= from {
				ids = append(ids, id)
			}
			continue
		}
		for job := range m.view.ArrayRecords(id, m.onlyActive()) {
			if !add(job) {
				return m.view.Jobs(from)
			}
		}
		add(m.view.Job(id))
	}
	for array, some := range m.elements {
		for _, job := range m.view.ElementRecords(array, some, false) {
			if !add(job) {
				return m.view.Jobs(from)
			}
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return func(yield func(*apiv1.Job) bool) {
		for _, id := range ids {
			if !yield(m.view.Job(id)) {
				return
			}
		}
	}
}

// elementsOf makes the elements that a filter names ready.
func elementsOf(filter *apiv1.JobFilter) (map[uint32]indexes.Set, error) {
	if len(filter.GetElements()) == 0 {
		return nil, nil
	}
	all := make(map[uint32]indexes.Set, len(filter.Elements))
	for _, e := range filter.Elements {
		set, err := indexes.Parse(e.GetIndexes())
		if err != nil {
			return nil, intake.Malformed("elements", "invalid elements %q of job %d: %s", e.GetIndexes(), e.GetJobId(), err)
		}
		all[e.GetJobId()] = all[e.GetJobId()].Union(set)
	}
	return all, nil
}
