package recovery

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// FillRoles gives a job with roles its defaults. The specification must belong to the caller. No job has roles below level.JobRoles.
func FillRoles(spec *apiv1.JobSpec) {
	if len(spec.Roles) == 0 || len(spec.Roles) > jobroles.MaxRoles { // checkRoles refuses so many.
		return
	}
	spec.Requeue = spec.Requeue || policy.Applies(spec) && !spec.Recovery.IsPartitionDefault
	for i, role := range spec.Roles {
		role.Name = jobroles.NameOf(spec, i)
		if !spec.Requeue && jobroles.Scope(spec, role) != jobroles.ScopeJob {
			role.RestartScope = cmp.Or(role.RestartScope, jobroles.ScopeJob)
		}
		// A replica can be replaced only if it self-fences on a lost node.
		if spec.Requeue && (role.Service || role.RestartScope > jobroles.ScopeJob) {
			spec.AutomaticRecovery = true
		}
	}
	FillServices(spec)
}

// FillServices makes a job of services alone restart after its program's failures, without being judged as a training. The recovery
// options must belong to the caller.
func FillServices(spec *apiv1.JobSpec) {
	if !jobroles.HasOnlyServices(spec) {
		return
	}
	if r := spec.Recovery; r != nil {
		r.AutoResume, r.Policy, r.Hang, r.IsPartitionDefault = nil, nil, nil, false
	}
	if !spec.Requeue {
		return
	}
	spec.Recovery = cmp.Or(spec.Recovery, &apiv1.RecoveryPolicy{})
	for _, class := range []apiv1.FailureClass{userCode, memory} {
		if !slices.ContainsFunc(spec.Recovery.Rules, func(rule *apiv1.RecoveryRule) bool { return rule.Failure == class }) {
			spec.Recovery.Rules = append(spec.Recovery.Rules, &apiv1.RecoveryRule{Failure: class, Action: actionInPlace})
		}
	}
}

// checkRoles says what is wrong with a job's roles, or returns nil.
func checkRoles(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	if len(spec.GetRoles()) > 0 && spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return refuse("ROLE_INVALID", "roles", "only a batch job can have roles; submit a script that starts them with srun")
	}
	if problem := jobroles.Check(spec); problem != nil {
		return refuse("ROLE_INVALID", "roles", "%s", problem.Message)
	}
	return nil
}

// CheckNewRoles refuses the fields of a submitted job's roles that only an update sets.
func CheckNewRoles(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	hasProgram := func(role *apiv1.JobRole) bool { return len(role.GetArgs())+len(role.GetNextArgs()) > 0 }
	if slices.ContainsFunc(spec.GetRoles(), hasProgram) {
		return refuse("ROLE_INVALID", "roles", "only an update sets args and next_args of a role; omit them, and start the program with srun")
	}
	return nil
}
