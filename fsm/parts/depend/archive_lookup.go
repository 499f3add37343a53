package depend

import (
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Apply never reads a history store. The controller that proposes a command looks up the archived jobs that its dependencies name,
// and the command carries their outcomes. While the command is applied, each outcome is a stand-in job in the state, so the rules for
// dependencies need not know of the archive.

// Dependent is a job, or a job to be, with the conditions that a command makes Apply judge.
type Dependent struct {
	UID        uint32
	Conditions []dependency.Condition
}

// Dependents returns whose conditions a command makes Apply judge.
func Dependents(v *state.View, cmd *logv1.Command) []Dependent {
	var dependents []Dependent
	for _, spec := range cmd.GetSubmitJobs().GetSpecs() {
		if len(spec.Dependencies) > 0 {
			dependents = append(dependents, Dependent{cmd.Principal.GetUid(), conditionsOf(spec.Dependencies)})
		}
	}
	request := cmd.GetUpdateJobs().GetRequest()
	if request.GetDependency() == nil && !request.GetRequeue() {
		return dependents
	}
	isKnownOwner := map[uint32]bool{} // only looked up
	for _, id := range archive.UpdatedIDs(request) {
		job := v.Job(id)
		if job != nil && request.GetDependency() != nil && !isKnownOwner[job.Owner.Uid] {
			isKnownOwner[job.Owner.Uid] = true
			dependents = append(dependents, Dependent{job.Owner.Uid, conditionsOf(request.GetDependency().Dependencies)})
		}
		if request.GetRequeue() {
			dependents = append(dependents, RequeuedDependents(v, id)...)
		}
	}
	return dependents
}

// RequeuedDependents returns the records of a job or array that have ended and depend on other jobs. A requeue judges the
// conditions that are left, and takes the outputs of all.
func RequeuedDependents(v *state.View, id uint32) []Dependent {
	var dependents []Dependent
	consider := func(job *apiv1.Job) {
		if len(job.GetSpec().GetDependencies()) > 0 && state.Ended(job.Status.State) {
			dependents = append(dependents, Dependent{job.Owner.Uid, conditionsOf(job.Spec.Dependencies)})
		}
	}
	consider(v.Job(id))
	for job := range v.ArrayRecords(id, false) {
		consider(job)
	}
	return dependents
}

func conditionsOf(dependencies []*apiv1.Dependency) []dependency.Condition {
	conditions := make([]dependency.Condition, len(dependencies))
	for i, d := range dependencies {
		conditions[i] = dependency.Of(d)
	}
	return conditions
}

// CheckArchiveLookup refuses a command if jobs have moved since its lookup, and one that it needs may be among them.
func CheckArchiveLookup(v *state.View, cmd *logv1.Command) *apiv1.ErrorDetail {
	lookup, v := cmd.ArchiveLookup, v
	if lookup == nil {
		return nil
	}
	for _, outcome := range lookup.Outcomes {
		if outcome.OutputsBlob != "" && v.Blob(outcome.OutputsBlob) == nil {
			return archive.RefuseMoved()
		}
	}
	if lookup.Moves == v.Archive().GetMoves() {
		return nil
	}
	var needed []uint32
	if request := cmd.GetUpdateJobs().GetRequest(); request.GetRequeue() {
		needed = archive.UpdatedIDs(request)
	}
	for _, dependent := range Dependents(v, cmd) {
		for _, condition := range dependent.Conditions {
			needed = append(needed, condition.Job)
		}
	}
	for _, id := range needed {
		if archive.MayBeArchived(v, id) {
			return archive.RefuseMoved()
		}
	}
	return nil
}
