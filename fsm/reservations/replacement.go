package reservations

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/constraint"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// scannedJobs bounds the search for a reservation's jobs, which the planner waits for. It begins with the oldest, where long runs are.
	scannedJobs = 10_000
	// memoryPercent is how much of a failed node's memory its replacement must have. Machines of one model report slightly different sizes.
	memoryPercent = 98
)

// selectorOf returns the test of whether a node has the partition, features and GPU type that a stored reservation asks for.
func selectorOf(v *state.View, r *apiv1.Reservation) func(*apiv1.Node) bool {
	hasFeatures, refusal := suitable(r)
	members := v.PartitionNodes(r.Partition)
	return func(n *apiv1.Node) bool {
		isMember := r.Partition == "" || members != nil && members.Has(n.Number)
		return isMember && refusal == nil && hasFeatures(n) && hasGPUType(n, r.GpuType)
	}
}

// needs says which nodes can replace the failed ones of a reservation.
type needs struct {
	h *honour
	// jobs are what the reservation's jobs ask of their nodes. Only jobs that have had nodes count, so that a pending job with an
	// unusual request does not keep the reservation short.
	jobs map[jobNeeds]*constraint.Constraint
	// profiles are those of the reservation's nodes.
	profiles [][]string
}

// jobNeeds is what a job asks of a node besides its size.
type jobNeeds struct {
	partition, features  string
	oneProfile, segments bool
	network              fabric.Rule
}

func (h *honour) findNeeds() *needs {
	n := &needs{h: h, jobs: map[jobNeeds]*constraint.Constraint{}}
	for _, number := range h.r.Nodes {
		if profile := h.v.Node(number).Spec.Profile; !n.hasProfile(profile) {
			n.profiles = append(n.profiles, profile)
		}
	}
	// The reservation may be for one job on all its nodes, which may not have been submitted yet.
	n.jobs[jobNeeds{network: h.networkRule(h.r.NodeCount-h.r.Spares, nil)}] = nil
	scanned := 0
	for j := range h.v.ScanActiveJobs(0) {
		if scanned++; scanned > scannedJobs {
			break
		}
		if j.Status.Attempt == 0 || h.v.Attempt(j.Id, j.Status.Attempt).GetReservation() != h.r.Name {
			continue
		}
		asked := j.Spec.Resources
		size := max(asked.GetNodesMin(), j.Status.NumNodes)
		job := jobNeeds{
			partition: j.Status.Partition, features: asked.GetConstraint(), oneProfile: size > 1 && !asked.GetMixedProfiles(),
			segments: asked.GetSegment() > 1, network: h.networkRule(size, asked),
		}
		if _, isKnown := n.jobs[job]; !isKnown {
			n.jobs[job] = nil
			if c, err := constraint.Parse(job.features); err == nil && job.features != "" {
				n.jobs[job] = c
			}
		}
	}
	return n
}

// networkRule returns the hard rule of the network for a job of so many nodes. asked may be nil.
func (h *honour) networkRule(nodes uint32, asked *apiv1.ResourceRequest) fabric.Rule {
	if nodes <= 1 {
		return fabric.Rule{}
	}
	return h.v.NetworkRules().For(int(nodes), asked.GetSwitches() > 0, asked.GetSegment() > 0)
}

func (n *needs) hasProfile(profile []string) bool {
	return slices.ContainsFunc(n.profiles, func(other []string) bool { return slices.Equal(other, profile) })
}

// canReplace reports whether the reservation may have a node, and its jobs could use it as they did the failed one.
func (n *needs) canReplace(failed, node *apiv1.Node) bool {
	h := n.h
	leavesBlock := h.r.OneBlock && h.v.Place(node.Spec).Block != h.v.Place(failed.Spec).Block
	if leavesBlock || h.isReservedOtherwise(failed, node) {
		return false
	}
	if isPartial(h.r) {
		share, offered := shareOf(h.r, failed.Number), h.offerOf(node)
		if offered.cores*threadsOf(node) < share.cpus || offered.gpus < share.gpus {
			return false
		}
	} else if !isAsLarge(node.Spec, failed.Spec) {
		return false
	}
	for job, features := range n.jobs {
		if !n.suitsJob(job, features, failed, node) {
			return false
		}
	}
	return true
}

// suitsJob reports whether a node serves a job as well as the failed node did. features is nil if the job asks for none.
func (n *needs) suitsJob(job jobNeeds, features *constraint.Constraint, failed, node *apiv1.Node) bool {
	v := n.h.v
	members := v.PartitionNodes(job.partition)
	isEligible := func(x *apiv1.Node) bool {
		isMember := members == nil || members.Has(x.Number) || state.Removed(x)
		return isMember && (features == nil || features.Fits(x.Spec.Features))
	}
	was, is := v.Place(failed.Spec), v.Place(node.Spec)
	switch {
	case isEligible(failed) && !isEligible(node):
		return false
	case job.oneProfile && len(node.Spec.Profile) > 0 && !n.hasProfile(node.Spec.Profile) && !n.hasProfile(nil):
		return false
	case job.segments && was.Block != is.Block, job.network.Domain(was) != job.network.Domain(is):
		return false
	}
	isInSamePart := func(number uint32) bool {
		return job.network.Part(v.Place(v.Node(number).Spec)) == job.network.Part(is)
	}
	return job.network.MaxParts == 0 || slices.ContainsFunc(n.h.r.Nodes, isInSamePart)
}

// isReservedOtherwise reports whether another reservation keeps a node from replacing a failed one. One that has the failed node too
// does not, and neither does maintenance that is yet to come: until then, the node is better than none.
func (h *honour) isReservedOtherwise(failed, node *apiv1.Node) bool {
	if h.other(node.Number) != nil { // Apply would refuse it.
		return true
	}
	return slices.ContainsFunc(h.book.On(node.Number), func(o *apiv1.Reservation) bool {
		switch {
		case h.book.Has(o, failed.Number), isPartial(o) && isPartial(h.r):
			return false
		case o.Maintenance:
			return h.isMaintenanceAtBegin(o)
		default:
			return reserve.Clash(o, h.r, h.now)
		}
	})
}

// isAsLarge reports whether a node has the architecture and at least the devices of another.
func isAsLarge(node, other *apiv1.NodeSpec) bool {
	if node.Architecture != other.Architecture || node.Cpus < other.Cpus || node.MemoryMb*100 < other.MemoryMb*memoryPercent {
		return false
	}
	lacking := map[[2]string]int64{} // by name and type
	count := func(spec *apiv1.NodeSpec, sign int64) {
		for _, gpu := range spec.Gpus {
			lacking[[2]string{"gpu", gpu.Type}] += sign
		}
		for _, gres := range spec.Gres {
			lacking[[2]string{gres.Name, gres.Type}] += sign * int64(gres.Count)
		}
	}
	count(other, 1)
	count(node, -1)
	for _, units := range lacking {
		if units > 0 {
			return false
		}
	}
	return true
}

// distance counts what a node does not have in common with the failed one. It decides among nodes that are equally ready.
func (n *needs) distance(failed, node *apiv1.Node) (distance int) {
	v, book := n.h.v, n.h.book
	was, is := v.Place(failed.Spec), v.Place(node.Spec)
	differences := []bool{was.Block != is.Block, !n.hasProfile(node.Spec.Profile), !isAsLarge(failed.Spec, node.Spec)}
	for _, name := range was.Switches {
		differences = append(differences, !slices.Contains(is.Switches, name))
	}
	for _, feature := range failed.Spec.Features {
		differences = append(differences, !slices.Contains(node.Spec.Features, feature))
	}
	for _, o := range book.On(node.Number) {
		differences = append(differences, o.Maintenance && !book.Has(o, failed.Number))
	}
	for _, differs := range differences {
		if differs {
			distance++
		}
	}
	return distance
}

// keepsUnsuitableNode reports whether a changed reservation may keep a node that has left its partition or lost a feature. Otherwise
// one such node would block every change until it could be replaced. old may be nil.
func keepsUnsuitableNode(v *state.View, r, old *apiv1.Reservation, node uint32) bool {
	if v.Level() < level.ReplacedReservedNodes || old == nil || r.NodeCount == 0 {
		return false
	}
	_, hadNode := slices.BinarySearch(old.Nodes, node)
	return hadNode && r.Partition == old.Partition && r.Constraint == old.Constraint && r.GpuType == old.GpuType
}
