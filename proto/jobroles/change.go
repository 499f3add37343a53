package jobroles

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// ApplyChange makes a shallow copy of a job's specification what it is once a role has been scaled, or while it is being updated.
// It does not check the change.
func ApplyChange(spec *apiv1.JobSpec, change *apiv1.RoleChange) {
	index := Index(spec, change.GetName())
	if index < 0 {
		return
	}
	role := proto.CloneOf(spec.Roles[index])
	spec.Roles = slices.Clone(spec.Roles)
	spec.Roles[index] = role
	if change.Replicas == 0 {
		role.NextArgs = change.Args
		return
	}
	if role.Shared != nil {
		return
	}
	role.GroupSize = uint32(GroupSize(spec, role)) // On one node, it would otherwise become the script.
	before, nodes := uint32(CountNodes(spec, role)), min(change.Replicas, MaxReplicas)*role.GroupSize
	spec.Resources = cmp.Or(proto.CloneOf(spec.Resources), &apiv1.ResourceRequest{})
	request := Request(spec, role)
	request.NodesMin, request.NodesMax = nodes, nodes
	request.Ntasks, request.GpusTotal = request.Ntasks/before*nodes, request.GpusTotal/before*nodes
}
