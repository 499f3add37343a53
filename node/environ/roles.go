package environ

import (
	"strings"

	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// RoleOf returns the role in which a step runs; nil if it has none. All steps of a service's script have that service's.
func RoleOf(order *nodev1.DesiredAttempt, step *nodev1.DesiredStep) *apiv1.JobRole {
	spec := order.GetJob().GetSpec()
	if jobroles.IsScript(spec) {
		return spec.Roles[0]
	}
	return jobroles.OfStep(spec, step.GetStep().GetSpec())
}

// IsReplica reports whether a step is a replica of a role, and so gets MUSTER_PORT.
func IsReplica(order *nodev1.DesiredAttempt, step *nodev1.DesiredStep) bool {
	if jobroles.IsScript(order.GetJob().GetSpec()) {
		return step.GetStep().GetId() == BatchStep
	}
	return jobroles.IsReplica(step.GetStep().GetSpec())
}

// roles follows groups, which has dropped the variables that both set.
func (r Request) roles(v *vars) {
	spec := r.Order.GetJob().GetSpec()
	v.unset("MUSTER_ROLES")
	v.unset("MUSTER_ROLE")
	if mayServeForScript := jobroles.IsScript(spec) && !r.batch(); !mayServeForScript {
		v.unset("MUSTER_PORT")
	}
	if len(spec.GetRoles()) == 0 {
		return
	}
	v.set("MUSTER_ROLES", strings.Join(jobroles.Names(spec), ","))
	v.set("MUSTER_MEMBERS_FILE", r.NoticeFile+MembersSuffix)
	v.setIf("MUSTER_ROLE", RoleOf(r.Order, r.Step).GetName())
	if IsReplica(r.Order, r.Step) {
		r.groupMember(v)
		v.setPositive("MUSTER_PORT", uint64(r.ServicePort))
	}
}
