package access

import (
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The setting private_jobs can be stored only from level.UserShares, so nothing here hides a job below that level.

// SeesAllJobs reports whether no job is hidden from a caller: private_jobs is off, or the caller is an operator, a controller or
// an agent.
func SeesAllJobs(v *state.View, p *apiv1.Principal) bool {
	return !v.Settings().GetPrivateJobs() || p.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_NODE || IsOperator(v, p)
}

// MaySeeJob reports whether a caller may read a job's record. The job need not be in the state. A caller who may not gets the
// answer that an unknown job gives.
func MaySeeJob(v *state.View, p *apiv1.Principal, job *apiv1.Job) bool {
	return MaySeeJobsOf(v, p, job.GetOwner().GetUid(), job.GetSpec().GetAccount())
}

// MaySeeJobsOf is MaySeeJob for the jobs of one user in one account.
func MaySeeJobsOf(v *state.View, p *apiv1.Principal, uid uint32, account string) bool {
	if SeesAllJobs(v, p) {
		return true
	}
	isOwn := p.GetKind() == userKind && p.Uid == uid && IsInScope(v, p, account)
	return isOwn || Coordinates(v, p, account)
}

// IsHiddenID reports whether an id names a job or an array that is in the state, and that the caller may not see.
func IsHiddenID(v *state.View, p *apiv1.Principal, id uint32) bool {
	if SeesAllJobs(v, p) {
		return false
	}
	if job := v.Job(id); job != nil {
		return !MaySeeJob(v, p, job)
	}
	for element := range v.ArrayRecords(id, false) {
		return !MaySeeJob(v, p, element)
	}
	return false
}

// CheckDependencyAccess refuses a dependency on a hidden job, which would reveal that job's outcome. Treating the job as unknown
// would start the dependent job too early, so an unknown job gets this refusal too. During Apply the archived jobs that a command names
// are in the state as stand-ins.
func CheckDependencyAccess(v *state.View, p *apiv1.Principal, dependencies []*apiv1.Dependency) *apiv1.ErrorDetail {
	hidesExistence := v.Level() >= level.PrivateDependencies && !SeesAllJobs(v, p)
	for _, d := range dependencies {
		id := d.GetJobId()
		isUnknown := v.Job(id) == nil && v.ArrayUse(id) == state.ArrayUse{}
		if id != 0 && (IsHiddenID(v, p, id) || hidesExistence && isUnknown) {
			return txn.Refuse("PERMISSION_DENIED", txn.JobSubject(id), "job %d is not yours, and jobs are private on this cluster: depend only on your own jobs", id)
		}
	}
	return nil
}
