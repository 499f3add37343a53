package depend

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Below level.BoundedEntries, the entry that changes a job visits all jobs that wait for it, whatever that costs.

// reopenWaiters opens the failed conditions on a job that is queued again.
func (m *Manager) reopenWaiters(now *apiv1.Job) {
	whole, same, _ := m.State.WaitingFor(now.Id, indexes.Set{})
	ids := slices.Concat(whole, same)
	if array := now.Status.ArrayJobId; array != 0 {
		whole, same, some := m.State.WaitingFor(array, state.Elements(now))
		ids = slices.Concat(ids, whole, same, some)
	}
	for _, id := range ids {
		m.openAndQueue(m.State.Job(id), func(c dependency.Condition) bool {
			return c.Job != 0 && (c.Job == now.Id || c.Job == now.Status.ArrayJobId)
		})
	}
}

// releaseAfter looks at those that wait for a job that has started or ended.
func (m *Manager) releaseAfter(now *apiv1.Job, first bool) {
	array := now.Status.ArrayJobId
	if array != now.Id {
		whole, same, _ := m.State.WaitingFor(now.Id, indexes.Set{})
		m.reassessAll(whole)
		m.reassessAll(same)
	}
	if array == 0 {
		return
	}
	use, elements, ended := m.State.ArrayUse(array), state.Elements(now), state.Ended(now.Status.State)
	whole, same, some := m.State.WaitingFor(array, elements)
	m.handOver(now, whole)
	m.reassessAll(some)
	// Those that wait for all elements need to be told when the first one fails, and when the last one has begun or ended.
	if use.Active == 0 || use.Unbegun == 0 || ended && first && now.Status.State != records.JobCompleted {
		m.reassessAll(whole)
	}
	if !ended {
		return
	}
	for _, id := range same {
		job := m.State.Job(id)
		if job.Status.ArrayJobId == 0 {
			m.Reassess(job)
		} else if some, _ := state.Elements(job).Split(elements); !some.Empty() {
			m.OnPart(job, some, m.Reassess)
		}
	}
}

func (m *Manager) reassessAll(ids []uint32) {
	for _, id := range ids {
		if job := m.State.Job(id); job != nil && job.Status.State == records.JobPending {
			m.Reassess(job)
		}
	}
}

// handOver keeps for jobs that wait for a whole array what one element of it published: the element may be gone when the last one has ended.
func (m *Manager) handOver(producer *apiv1.Job, ids []uint32) {
	for _, id := range ids {
		if job := m.State.Job(id); job != nil && job.Status.State == records.JobPending && outputs.IsProducerFor(producer, job) {
			m.ChangeJob(job, func(s *apiv1.JobStatus) { outputs.GiveInputs(m.Tx, s, []*apiv1.Job{producer}) })
		}
	}
}
