package fsm

import (
	"github.com/muster-hpc/muster/fsm/access"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// MayReadEnvironment reports whether a caller may read the variables of a job and its steps. Only the owner may, and no operator.
func MayReadEnvironment(v *View, p *apiv1.Principal, job *apiv1.Job) bool {
	return access.IsOwner(p, job) && access.IsInScope(v, p, job.Spec.GetAccount()) && access.CheckJobHost(v, p, job) == nil
}
