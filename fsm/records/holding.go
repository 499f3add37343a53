package records

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Held is what an attempt holds on one node.
type Held struct {
	CPUs, GPUs []uint64
	MemoryMB   uint64
	Gres       []*apiv1.GresShare
	IsLeftover bool
	Epoch      uint32
	Placement  uint32
}

// HeldOn returns what an attempt holds, or held at its end, on a node, and whether it is in the present placement's
// groups (with its index in rank order). nil if it has nothing there.
func HeldOn(a *apiv1.Attempt, node uint32) (*Held, int) {
	i := 0
	for _, g := range a.Placement.Groups {
		if at := slices.Index(g.Nodes, node); at >= 0 && !IsVacant(a, node) {
			return &Held{
				CPUs: g.CpuMask, GPUs: g.GpuMask, MemoryMB: g.MemoryMb, Gres: g.Gres, Epoch: a.Placement.Epochs[i+at], Placement: a.Fence.Placement,
			}, i + at
		}
		i += len(g.Nodes)
	}
	for _, l := range a.Leftovers {
		if l.Node == node {
			return &Held{
				CPUs: l.CpuMask, GPUs: l.GpuMask, MemoryMB: l.MemoryMb, Gres: l.Gres, IsLeftover: true, Epoch: l.Epoch, Placement: l.Placement,
			}, -1
		}
	}
	return nil, -1
}

// keptOn returns what an attempt keeps on a node, or nil.
func keptOn(a *apiv1.Attempt, node uint32) *apiv1.Leftover {
	if i := slices.IndexFunc(a.GetKept(), func(l *apiv1.Leftover) bool { return l.Node == node }); i >= 0 {
		return a.Kept[i]
	}
	return nil
}

// IsVacant reports whether a node has left its slot in an attempt, and has no replacement yet.
func IsVacant(a *apiv1.Attempt, node uint32) bool {
	return slices.Contains(a.Membership.GetVacant(), node)
}

// IsStartedLeftover reports whether a node has left an attempt in which it ran, and has not confirmed its cleanup.
func IsStartedLeftover(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node && l.Started })
}

// CPUsOn returns the CPUs of an attempt on a node of which it is an owner.
func CPUsOn(a *apiv1.Attempt, node uint32) []uint64 {
	if l := keptOn(a, node); l != nil {
		return l.CpuMask
	}
	if h, _ := HeldOn(a, node); h != nil {
		return h.CPUs
	}
	return nil
}

// IsSuspendedFor reports whether an attempt was suspended for a job, and has not gone on since.
func IsSuspendedFor(a *apiv1.Attempt, job uint32) bool {
	return slices.Contains(a.Suspension.GetForJobs(), job)
}

// SetOf returns node numbers as a set, which is only looked up.
func SetOf(nodes []uint32) map[uint32]bool {
	set := make(map[uint32]bool, len(nodes))
	for _, n := range nodes {
		set[n] = true
	}
	return set
}

// WithoutNode returns a copy of a list without a node.
func WithoutNode(nodes []uint32, node uint32) []uint32 {
	return slices.DeleteFunc(slices.Clone(nodes), func(n uint32) bool { return n == node })
}

// ReportOn returns nil unless an attempt wants to leave a node.
func ReportOn(a *apiv1.Attempt, node uint32) *apiv1.ReportedNode {
	for _, report := range a.Membership.GetReported() {
		if report.Node == node {
			return report
		}
	}
	return nil
}

// IsUnprepared reports whether a node could not prepare an attempt.
func IsUnprepared(a *apiv1.Attempt, node uint32) bool {
	return slices.ContainsFunc(a.Unprepared, func(u *apiv1.UnpreparedNode) bool { return u.Node == node })
}

// IsBlamed reports whether an attempt's diagnosis blames a node.
func IsBlamed(a *apiv1.Attempt, n *apiv1.Node) bool {
	return slices.Contains(a.Diagnosis.GetBlamedNodes(), n.Spec.Name)
}

// PresentNodes returns the nodes of a placement that still have a part in an attempt.
func PresentNodes(a *apiv1.Attempt, placement *apiv1.Placement) []uint32 {
	isPresent := SetOf(a.Unaccounted)
	return slices.DeleteFunc(NodesOf(placement), func(n uint32) bool { return !isPresent[n] })
}

// GroupSizeOf returns the number of nodes in each replica group of a job; 0 if it has none.
func GroupSizeOf(job *apiv1.Job) int { return int(job.Spec.Recovery.GetGroupSize()) }

// IsGroupStep reports whether a step is that of a group, which srun creates again if it ends as NODE_FAIL.
func IsGroupStep(step *apiv1.Step) bool { return step.GetSpec().GetGroup() != nil }
