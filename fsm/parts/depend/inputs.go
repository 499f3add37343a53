package depend

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// findProducers is outputs.FindProducers, which reads all records of an array with outputs that a condition names as a whole.
func (m *Manager) findProducers(job *apiv1.Job, c dependency.Condition) []*apiv1.Job {
	isByElement := c.One || c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && job.Status.ArrayJobId != 0
	if use := m.State.ArrayUse(c.Job); !isByElement && use.Published > 0 {
		m.Budget.Spend(int(use.Active + use.Ended))
	}
	return outputs.FindProducers(m.View(), job, c)
}

// handOverByElement gives a record of its own, and so its inputs, to each element whose corresponding element has outputs. Those may
// have left the state when it is placed. The outputs of a larger array are taken only then, or withheld if they have left already.
// It returns the record of the remaining elements.
func (m *Manager) handOverByElement(job *apiv1.Job, c dependency.Condition) *apiv1.Job {
	isByElement := c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING && !c.One && job.Status.ArrayJobId != 0
	if m.State.Level() < level.WholeResults || !isByElement || c.Never {
		return job
	}
	isArchived := slices.ContainsFunc(m.Command.ArchiveLookup.GetOutcomes(), func(o *logv1.JobOutcome) bool { return o.ArrayJobId == c.Job })
	if result, _ := VerdictOn(m.View(), job, &c); result != fulfilled || state.Elements(job).Count() == 1 && !isArchived {
		return job
	}
	producers := m.findProducers(job, dependency.Condition{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, Job: c.Job})
	if !outputs.AreWithinLimits(m.View(), producers) {
		if isArchived { // The lookup has not brought all of them.
			return m.ChangeJob(job, func(s *apiv1.JobStatus) { outputs.GiveInputs(m.Tx, s, producers) })
		}
		return job
	}
	for _, producer := range producers {
		if some, rest := state.Elements(job).Split(state.Elements(producer)); !some.Empty() && !rest.Empty() {
			m.OnPart(job, some, m.Reassess)
			job = m.State.Job(job.Id)
		}
	}
	return job
}

// RefreshHolders replaces the earlier outputs of a job that has just completed again, in the jobs that have yet to start.
func (m *Manager) RefreshHolders(producer *apiv1.Job) {
	hasCompletedAgain := producer.Status.State == records.JobCompleted && producer.Status.Attempt > 1
	if m.State.Level() < level.FreshInputs || !hasCompletedAgain {
		return
	}
	for _, id := range m.State.InputHolders(state.Array(producer)) {
		holder := m.State.Job(id)
		isRestarting := m.LastAttempt(holder).GetFinalState() == records.JobPending
		if !isRestarting && outputs.HasInputFrom(holder, producer) {
			m.ChangeJob(holder, func(s *apiv1.JobStatus) { outputs.ReplaceInput(m.Tx, holder, s, producer) })
		}
	}
}
