package fsm

import (
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Apply never reads a history store. The controller that proposes a command looks up the archived jobs that its dependencies name,
// and the command carries their outcomes. While the command is applied, each outcome is a stand-in job in the state, so the rules for
// dependencies need not know of the archive.

// ReasonArchiveMoved refuses a command whose ArchiveLookup is out of date. The refusal is not remembered under the request id.
const ReasonArchiveMoved = "ARCHIVE_MOVED"

func archiveMoved() *apiv1.ErrorDetail {
	return refuse(ReasonArchiveMoved, "cluster", "jobs moved to or from the history store while the request was prepared; repeat it")
}

// Dependent is a job, or a job to be, with the conditions that a command makes Apply judge.
type Dependent struct {
	UID        uint32
	Conditions []dependency.Condition
}

// Dependents returns whose conditions a command makes Apply judge.
func Dependents(v *View, cmd *logv1.Command) []Dependent {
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
	for _, id := range UpdatedIDs(request) {
		job := v.Job(id)
		if job != nil && request.GetDependency() != nil {
			dependents = append(dependents, Dependent{job.Owner.Uid, conditionsOf(request.GetDependency().Dependencies)})
		}
		if request.GetRequeue() {
			dependents = append(dependents, requeuedDependents(v, id)...)
		}
	}
	return dependents
}

// requeuedDependents returns the records of a job or array that have ended and depend on other jobs. A requeue judges the
// conditions that are left, and takes the outputs of all.
func requeuedDependents(v *View, id uint32) []Dependent {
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

// UpdatedIDs returns the ids of the jobs and arrays that a request names.
func UpdatedIDs(request *apiv1.UpdateJobRequest) []uint32 {
	ids := append([]uint32(nil), request.GetJobIds()...)
	for _, elements := range request.GetElements() {
		ids = append(ids, elements.JobId)
	}
	return ids
}

// MayBeArchived reports whether a history store may have records of a job or array that the state lacks.
func MayBeArchived(v *View, id uint32) bool {
	if id == 0 || id >= v.NextJobID() || v.Archive().GetReleasedBatch() == 0 {
		return false
	}
	array := id
	if job := v.Job(id); job != nil {
		array = job.Status.ArrayJobId
	}
	return array != 0 && v.ArrayUse(array).Active == 0
}

// checkArchiveLookup refuses a command if jobs have moved since its lookup, and one that it needs may be among them.
func (m *Machine) checkArchiveLookup(cmd *logv1.Command) *apiv1.ErrorDetail {
	lookup, v := cmd.ArchiveLookup, &m.s.View
	if lookup == nil {
		return nil
	}
	for _, outcome := range lookup.Outcomes {
		if outcome.OutputsBlob != "" && v.Blob(outcome.OutputsBlob) == nil {
			return archiveMoved()
		}
	}
	if lookup.Moves == v.Archive().GetMoves() {
		return nil
	}
	var needed []uint32
	if request := cmd.GetUpdateJobs().GetRequest(); request.GetRequeue() {
		needed = UpdatedIDs(request)
	}
	for _, dependent := range Dependents(v, cmd) {
		for _, condition := range dependent.Conditions {
			needed = append(needed, condition.Job)
		}
	}
	for _, id := range needed {
		if MayBeArchived(v, id) {
			return archiveMoved()
		}
	}
	return nil
}

// putStandIns returns the stand-ins that it put into the state.
func (m *Machine) putStandIns(lookup *logv1.ArchiveLookup) []*apiv1.Job {
	var standIns []*apiv1.Job
	for _, o := range lookup.GetOutcomes() {
		job := &apiv1.Job{
			Id: o.JobId, Revision: m.rev, Owner: &apiv1.JobOwner{Uid: o.Uid}, Spec: &apiv1.JobSpec{Array: o.Array, Account: o.Account},
			Status: &apiv1.JobStatus{
				State: o.State, StartTime: o.StartTime, OutputsBlob: o.OutputsBlob, ArrayJobId: o.ArrayJobId, ArrayIndexes: o.ArrayIndexes,
			},
		}
		// The state has the whole of an array that was recalled and requeued since the lookup.
		isOutdated := m.s.Job(o.JobId) != nil || m.s.ArrayUse(o.ArrayJobId).Active > 0
		if !isOutdated && m.isFinishedJob(job) {
			m.s.PutStandIn(job)
			standIns = append(standIns, job)
		}
	}
	return standIns
}

func (m *Machine) removeStandIns(standIns []*apiv1.Job) {
	for _, job := range standIns {
		m.s.RemoveStandIn(job)
	}
}

// needsSuccess reports whether a condition must not be taken as fulfilled when the other job's outcome is unknown.
func needsSuccess(v *View, c dependency.Condition) bool {
	asksForSuccess := c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK || c.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING
	return asksForSuccess && v.Level() >= level.Archive
}

// checkOutcomesKnown refuses a dependency on the success of a job that the view does not have.
func checkOutcomesKnown(v *View, dependencies []*apiv1.Dependency) *apiv1.ErrorDetail {
	for _, d := range dependencies {
		if c := dependency.Of(d); needsSuccess(v, c) && !standOf(v, c).known {
			return refuse("DEPENDENCY_INVALID", jobSubject(c.Job),
				"%s cannot be judged: job %d never existed, or is older than the cluster's history. Remove the dependency, or use afterany", c, c.Job)
		}
	}
	return nil
}
