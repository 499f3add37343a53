// Package jobroles answers what a job's specification says of its roles, with the defaults filled in. Controllers, agents and
// commands share it, so it reads no state.
package jobroles

import (
	"cmp"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The scopes of a restart.
const (
	ScopeJob     = apiv1.RestartScope_RESTART_SCOPE_JOB
	ScopeRole    = apiv1.RestartScope_RESTART_SCOPE_ROLE
	ScopeReplica = apiv1.RestartScope_RESTART_SCOPE_REPLICA
)

// MaxReplicas bounds the replicas of a role. Each is a step, and every Sync of the job's nodes looks through the attempt's steps.
const MaxReplicas = 4096

const (
	// defaultReadyTimeoutS lets a server load and compile a large model.
	defaultReadyTimeoutS = 1800
	// defaultStopGraceS lets clients finish their requests, and look the addresses up again.
	defaultStopGraceS = 30
	// maxListeningNodes is the largest service whose nodes hear of each change of readiness. All nodes of a larger one would
	// otherwise get all its addresses at each restart.
	maxListeningNodes = 64
)

// Index returns the index of the role with a name, or -1.
func Index(spec *apiv1.JobSpec, name string) int {
	return slices.IndexFunc(spec.GetRoles(), func(role *apiv1.JobRole) bool { return role.Name == name })
}

// Names returns the names of a job's roles.
func Names(spec *apiv1.JobSpec) (names []string) {
	for _, role := range spec.GetRoles() {
		names = append(names, role.Name)
	}
	return names
}

// OfStep returns the role on whose nodes a step runs; nil if it names none.
func OfStep(spec *apiv1.JobSpec, step *apiv1.StepSpec) *apiv1.JobRole {
	if step == nil || step.Role == nil || int(*step.Role) >= len(spec.GetRoles()) {
		return nil
	}
	return spec.Roles[*step.Role]
}

// IsReplica reports whether a step is that of a replica. The script of a job for which IsScript holds is not.
func IsReplica(step *apiv1.StepSpec) bool { return step.GetGroup() != nil && step.Role != nil }

// IsServiceStep reports whether a step is a replica of a service, so that nothing it does says anything about a training.
func IsServiceStep(spec *apiv1.JobSpec, step *apiv1.StepSpec) bool {
	return IsReplica(step) && OfStep(spec, step).GetService()
}

// HasService reports whether any role of a job is a service.
func HasService(spec *apiv1.JobSpec) bool {
	return slices.ContainsFunc(spec.GetRoles(), (*apiv1.JobRole).GetService)
}

// HasOnlyServices reports whether a job has roles, and all are services.
func HasOnlyServices(spec *apiv1.JobSpec) bool {
	return len(spec.GetRoles()) > 0 && !slices.ContainsFunc(spec.Roles, func(role *apiv1.JobRole) bool { return !role.Service })
}

// IsScript reports whether a job is a service on one node, whose script is its only replica.
func IsScript(spec *apiv1.JobSpec) bool {
	return len(spec.GetRoles()) == 1 && spec.Roles[0].Service && spec.Roles[0].GroupSize == 0 && CountNodes(spec, spec.Roles[0]) == 1
}

// HasReplicas reports whether Muster follows the replicas of a role. srun starts any other role as one plain step.
func HasReplicas(role *apiv1.JobRole) bool {
	return role.Service || role.Probe != nil || role.GroupSize > 0 || role.RestartScope > ScopeJob
}

// Scope returns what restarts when a replica of a role fails.
func Scope(spec *apiv1.JobSpec, role *apiv1.JobRole) apiv1.RestartScope {
	switch {
	case IsScript(spec):
		return ScopeJob
	case HasOnlyServices(spec):
		return cmp.Or(role.RestartScope, ScopeReplica)
	default:
		return cmp.Or(role.RestartScope, ScopeJob)
	}
}

// Request returns the request of the component that has a role's nodes.
func Request(spec *apiv1.JobSpec, role *apiv1.JobRole) *apiv1.ResourceRequest {
	if components := spec.GetResources().GetComponents(); int(role.Component) < len(components) {
		return components[role.Component]
	}
	return spec.GetResources()
}

// CountNodes returns the number of nodes that a role asks for.
func CountNodes(spec *apiv1.JobSpec, role *apiv1.JobRole) int {
	return int(cmp.Or(role.Shared.GetNodes(), Request(spec, role).GetNodesMin(), 1))
}

// GroupSize returns the number of nodes of each replica.
func GroupSize(spec *apiv1.JobSpec, role *apiv1.JobRole) int {
	if role.Service {
		return int(cmp.Or(role.GroupSize, 1))
	}
	return cmp.Or(int(role.GroupSize), CountNodes(spec, role))
}

// CountWanted returns the number of replicas that a role should have.
func CountWanted(spec *apiv1.JobSpec, role *apiv1.JobRole) int {
	return CountNodes(spec, role) / GroupSize(spec, role)
}

// ReadyTimeoutS returns for how many seconds a role may lack ready replicas.
func ReadyTimeoutS(role *apiv1.JobRole) uint32 {
	return cmp.Or(role.ReadyTimeoutS, defaultReadyTimeoutS)
}

// StopGraceS returns the seconds between the withdrawal of a replica's address and its stop.
func StopGraceS(role *apiv1.JobRole) uint32 {
	if role.StopGraceS == nil {
		return defaultStopGraceS
	}
	return *role.StopGraceS
}

// Listens reports whether the members file on a role's nodes follows the addresses of the job's replicas.
func Listens(spec *apiv1.JobSpec, role *apiv1.JobRole) bool {
	return !role.Service || CountNodes(spec, role) <= maxListeningNodes
}
