package gang

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// CheckNeighbours checks a job's part of a node against the other jobs there: --exclusive=user, and the CPU limit of its partition.
func CheckNeighbours(v *state.View, job *apiv1.Job, p *apiv1.Partition, n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	if v.Level() < level.NodeSharing {
		return nil
	}
	subject := "node " + n.Spec.Name
	cpus, most, user := shape.Count(g.CpuMask), cpuLimit(p, n.Spec), exclusiveUser(job)
	for _, owner := range n.Owners {
		id, number := state.UnpackAttempt(owner)
		other := v.Job(id)
		if id == job.Id || other == nil {
			continue
		}
		if exclusiveUser(other) != user {
			return txn.Refuse("NODE_EXCLUSIVE", subject, "job %d is on node %s, and --exclusive=user keeps the two jobs apart", id, n.Spec.Name)
		}
		if most == 0 || other.Status.Partition != p.Name {
			continue
		}
		if a := v.Attempt(id, number); a != nil && records.IsLive(a) && a.Suspension.GetSince() == nil {
			cpus += cpusOn(a, n.Number)
		}
	}
	if most > 0 && cpus > most {
		return txn.Refuse("CPUS_TAKEN", subject, "jobs of partition %s would have %d CPUs of node %s; it allows %d", p.Name, cpus, n.Spec.Name, most)
	}
	return nil
}

// exclusiveUser returns the owner of a job with --exclusive=user; empty for other jobs.
func exclusiveUser(job *apiv1.Job) string {
	r := job.Spec.Resources
	if r.GetExclusiveUser() || slices.ContainsFunc(r.GetComponents(), (*apiv1.ResourceRequest).GetExclusiveUser) {
		return job.Owner.User
	}
	return ""
}

// cpuLimit returns the most CPUs that a partition's jobs have of a node; 0 if there is no limit.
func cpuLimit(p *apiv1.Partition, n *apiv1.NodeSpec) uint64 {
	perNode, bySockets := uint64(p.GetMaxCpusPerNode()), uint64(p.GetMaxCpusPerSocket())*uint64(max(n.Sockets, 1))
	if perNode == 0 || bySockets == 0 {
		return perNode + bySockets
	}
	return min(perNode, bySockets)
}

func cpusOn(a *apiv1.Attempt, node uint32) uint64 {
	for _, g := range a.Placement.GetGroups() {
		if slices.Contains(g.Nodes, node) {
			return shape.Count(g.CpuMask)
		}
	}
	return 0
}
