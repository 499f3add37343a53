package fsm

import (
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job's inputs are copies of its dependencies' outputs. The copies follow the dependencies until the job starts, and again when a
// finished job is requeued. They stay the same across restarts, so that one run never mixes two sets of values.

// refreshHolders replaces the earlier outputs of a job that has just completed again, in the jobs that have yet to start.
func (m *Machine) refreshHolders(producer *apiv1.Job) {
	hasCompletedAgain := producer.Status.State == jobCompleted && producer.Status.Attempt > 1
	if m.s.Level() < level.FreshInputs || !hasCompletedAgain {
		return
	}
	replaced := inputOf(producer)
	for _, id := range m.s.InputHolders(state.Array(producer)) {
		holder := m.s.Job(id)
		isRestarting := m.lastAttempt(holder).GetFinalState() == jobPending
		if isRestarting || !holdsInput(holder, replaced) {
			continue
		}
		m.changeJob(holder, func(s *apiv1.JobStatus) {
			m.dropInputs(s, func(input *apiv1.JobInput) bool { return compareInputs(input, replaced) == 0 })
			if gives(producer, holder) {
				m.giveInputs(s, []*apiv1.Job{producer})
			}
		})
	}
}

func holdsInput(job *apiv1.Job, wanted *apiv1.JobInput) bool {
	for _, input := range job.Status.Inputs {
		if compareInputs(input, wanted) == 0 {
			return true
		}
	}
	return false
}

// refreshInputs gives a finished job that is requeued the present outputs of its dependencies.
func (m *Machine) refreshInputs(job *apiv1.Job, s *apiv1.JobStatus) {
	if m.s.Level() < level.FreshInputs {
		return
	}
	m.dropInputs(s, func(input *apiv1.JobInput) bool {
		producer := m.s.Job(input.JobId)
		if input.ArrayIndex != nil {
			producer = m.s.Element(input.JobId, *input.ArrayIndex)
		}
		return producer.GetStatus().GetState() == jobCompleted && producer.Status.OutputsBlob == ""
	})
	var producers []*apiv1.Job
	for _, d := range job.Spec.Dependencies {
		producers = append(producers, m.producers(job, dependency.Of(d))...)
	}
	m.giveInputs(s, producers)
}

// forgetInputs drops the outputs of a job's former dependencies. The new ones hand theirs over as they are met.
func (m *Machine) forgetInputs(s *apiv1.JobStatus) {
	if m.s.Level() >= level.FreshInputs {
		m.dropInputs(s, func(*apiv1.JobInput) bool { return true })
	}
}

func (m *Machine) dropInputs(s *apiv1.JobStatus, isOutdated func(*apiv1.JobInput) bool) {
	var kept []*apiv1.JobInput
	for _, input := range s.Inputs {
		if isOutdated(input) {
			m.dropOutputs(input.Blob)
		} else {
			kept = append(kept, input)
		}
	}
	s.Inputs = kept
}
