package fsm

import (
	"time"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/archive"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// MayReadEnvironment reports whether a caller may read the variables of a job and its steps. Only the owner may, and no operator.
func MayReadEnvironment(v *View, p *apiv1.Principal, job *apiv1.Job) bool {
	return access.IsOwner(p, job) && access.IsInScope(v, p, job.Spec.GetAccount()) && access.CheckJobHost(v, p, job) == nil
}

// EnvironmentExpiry returns when the environments of a job and its steps are deleted, if they are before its record.
func EnvironmentExpiry(v *View, job *apiv1.Job) (expiry time.Time, expires bool) {
	return archive.EnvironmentExpiry(v, job)
}

// CheckEnvironmentKept refuses a job whose environment has expired.
func CheckEnvironmentKept(v *View, job *apiv1.Job) *apiv1.ErrorDetail {
	return archive.CheckEnvironmentKept(v, job)
}

// EnvironmentsOf returns the hashes of the environments among BlobsOf.
func EnvironmentsOf(record *logv1.ArchivedJob) []string { return archive.EnvironmentsOf(record) }

// WithoutEnvironments returns a copy of a record that refers to no environment.
func WithoutEnvironments(record *logv1.ArchivedJob) *logv1.ArchivedJob {
	return archive.WithoutEnvironments(record)
}

// WithoutVariables returns a step without the variables in the commands of its further parts.
func WithoutVariables(step *apiv1.Step) *apiv1.Step { return archive.WithoutVariables(step) }
