package depend

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ReopenSingleton makes a pending singleton wait for its namesakes after it was renamed, requeued or made a singleton. The singleton
// condition covers older jobs only, which at submission are all; younger jobs that have begun, or may, get an afterany each.
func (m *Manager) ReopenSingleton(job *apiv1.Job) {
	metOtherwise := job.Spec.AnyDependency && len(job.Spec.Dependencies) > 1
	if !slices.ContainsFunc(job.Spec.Dependencies, dependency.IsSingleton) || metOtherwise || job.Status.State != records.JobPending {
		return
	}
	open, _ := OpenConditions(job)
	before := len(open)
	add := func(c dependency.Condition) {
		if !slices.Contains(open, c) && len(open) < admission.MaxDependencies {
			open = append(open, c)
		}
	}
	if m.State.Predecessor(job) != nil {
		add(dependency.Condition{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON})
	}
	for other := range m.State.SuccessorsUnderWay(job) {
		if len(open) >= admission.MaxDependencies {
			break
		}
		after := dependency.Condition{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, Job: state.Array(other)}
		// Never the whole array: its other elements may be waiting for this job.
		if elements := state.Elements(other); !elements.Empty() {
			after.One, after.Element = true, elements.Last()
		}
		add(after)
	}
	m.Budget.Spend(len(open))
	if len(open) == before {
		return
	}
	m.Devices.StopKeeping(m.LastAttempt(job))
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.Dependency = dependency.Write(open, false)
		s.Reason, s.Sentence, s.EligibleTime = records.StandingReason(s), "", nil
	})
}
