package launch

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// placementCheck checks one node of a placement after the other.
type placementCheck struct {
	m         *Manager
	own       *apiv1.Attempt // the attempt that is given another placement
	keeper    uint64         // the attempt of the job that keeps nodes for it
	kept      map[uint32]*apiv1.Leftover
	spares    bool            // it looks at spare nodes
	busy      map[uint32]bool // nodes that have yet to account for an earlier attempt of the job
	job       *apiv1.Job
	partition *apiv1.Partition
	// components are what the job asks for; each group is for one of them.
	components []*apiv1.ResourceRequest
	seen       map[uint32]bool // only looked up, never ranged over
	reserved   *reservations.Scope
	suspends   []uint32 // jobs that lend their CPUs
}

// learn notes what is kept for the job, and where earlier attempts of it may still be.
func (c *placementCheck) learn(job *apiv1.Job, p *logv1.Place, last *apiv1.Attempt) {
	if len(last.GetKept()) > 0 {
		c.keeper, c.kept = state.PackAttempt(job.Id, last.Number), make(map[uint32]*apiv1.Leftover, len(last.Kept))
		for _, l := range last.Kept {
			c.kept[l.Node] = l
		}
	}
	for a := range c.m.State.Unconcluded(job.Id) {
		if a.Number == p.Attempt {
			continue
		}
		if c.busy == nil {
			c.busy = make(map[uint32]bool, len(a.Unaccounted))
		}
		for _, n := range a.Unaccounted {
			c.busy[n] = true
		}
	}
}

func (c *placementCheck) nodes(p *apiv1.Placement) *apiv1.ErrorDetail {
	i := 0
	for _, g := range p.GetGroups() {
		for _, number := range g.Nodes {
			if refusal := c.node(number, p.Epochs[i], g); refusal != nil {
				return refusal
			}
			i++
		}
	}
	return nil
}

func (c *placementCheck) node(number, epoch uint32, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	n := c.m.State.Node(number)
	if n == nil {
		return txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", number), "there is no node with the number %d", number)
	}
	name, subject := n.Spec.Name, "node "+n.Spec.Name
	partition := c.partitionOf(g)
	if partition == nil || partition.Down {
		return txn.Refuse("PARTITION_DOWN", txn.JobSubject(c.job.Id), "the partition of component %d is down or was removed", g.Component)
	}
	stays := false
	if c.own != nil {
		_, index := records.HeldOn(c.own, number)
		stays = index >= 0
	}
	switch {
	case c.seen[number]:
		return txn.Refuse("PLACEMENT_INVALID", subject, "node %s is in the placement twice", name)
	case c.spares && stays:
		return txn.Refuse("NODE_UNACCOUNTED", subject, "node %s has not confirmed cleanup of the placement that it leaves; it cannot be a spare yet", name)
	case n.State != records.NodeUp:
		return txn.Refuse("NODE_DOWN", subject, "node %s is down", name)
	case n.Drain && !stays: // What is on a drained node stays there.
		return txn.Refuse("NODE_DRAINED", subject, "node %s is drained: %s", name, n.Reason)
	case n.Suspect && !stays:
		return txn.Refuse("NODE_SUSPECT", subject, "nothing was heard of node %s for a while; it gets no new work until it is", name)
	case n.Untested && !stays && c.kept[number] == nil: // What a job keeps is known to be good for it.
		return txn.Refuse("NODE_UNTESTED", subject, "hardware of node %s failed; it gets no new work until its checks have run", name)
	case c.busy[number]:
		return txn.Refuse("NODE_UNACCOUNTED", subject, "node %s has not confirmed cleanup of an earlier attempt of the job", name)
	case c.own != nil && records.IsUnprepared(c.own, number):
		return txn.Refuse("NODE_UNPREPARED", subject, "node %s could not prepare this attempt before", name)
	case n.Epoch != epoch:
		return txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d, not %d", name, n.Epoch, epoch)
	case !c.m.State.PartitionNodes(partition.Name).Has(number):
		return txn.Refuse("NODE_NOT_IN_PARTITION", subject, "node %s is not in partition %s", name, partition.Name)
	case shape.Count(g.CpuMask) == 0:
		return txn.Refuse("PLACEMENT_INVALID", subject, "the placement takes no CPU of node %s", name)
	case shape.Beyond(g.CpuMask, n.Spec.Cpus), shape.Beyond(g.GpuMask, uint32(len(n.Spec.Gpus))):
		return txn.Refuse("PLACEMENT_INVALID", subject, "the placement takes devices that node %s does not have", name)
	}
	c.seen[number] = true
	if !stays {
		if refusal := cmp.Or(c.reserved.CheckNode(n), c.reserved.CheckShares(n, g), gang.CheckNeighbours(c.m.View(), c.job, partition, n, g)); refusal != nil {
			return refusal
		}
	}
	if refusal := checkGres(n, g); refusal != nil {
		return refusal
	}
	if refusal := c.usable(n, g); refusal != nil {
		return refusal
	}
	return c.free(n, g)
}

// partitionOf returns the partition of a group's component; nil if it was removed.
func (c *placementCheck) partitionOf(g *apiv1.NodeGroup) *apiv1.Partition {
	if int(g.Component) < len(c.components) && c.components[g.Component].GetComponentPartition() != "" {
		return c.m.State.Partition(c.components[g.Component].ComponentPartition)
	}
	return c.partition
}

// free checks that what the placement takes is nobody else's.
func (c *placementCheck) free(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	name, subject := n.Spec.Name, "node "+n.Spec.Name
	cpus, gpus, memory, others := n.CpusAllocatedMask, n.GpusAllocatedMask, n.MemoryAllocatedMb, n.Owners
	gres := n.GresAllocated
	if c.own != nil {
		key := state.PackAttempt(c.own.JobId, c.own.Number)
		if held, _ := records.HeldOn(c.own, n.Number); held != nil {
			if held.IsLeftover {
				return txn.Refuse("NODE_UNACCOUNTED", subject, "node %s has not confirmed cleanup of an earlier placement of this attempt", name)
			}
			cpus, gpus, memory = shape.Without(cpus, held.CPUs), shape.Without(gpus, held.GPUs), memory-held.MemoryMB
			gres = shape.GresWithout(gres, held.Gres)
			others = slices.DeleteFunc(slices.Clone(others), func(o uint64) bool { return o == key })
		}
	}
	if l := c.kept[n.Number]; l != nil {
		cpus, gpus, memory = shape.Without(cpus, l.CpuMask), shape.Without(gpus, l.GpuMask), memory-l.MemoryMb
		gres = shape.GresWithout(gres, l.Gres)
		others = slices.DeleteFunc(slices.Clone(others), func(o uint64) bool { return o == c.keeper })
	}
	if len(c.suspends) > 0 || len(n.CpusLentMask) > 0 {
		cpus, others = c.withoutSuspended(n, cpus, others)
	}
	switch {
	case shape.Overlap(cpus, g.CpuMask):
		return txn.Refuse("CPUS_TAKEN", subject, "CPUs of node %s that the placement takes belong to another job", name)
	case shape.Overlap(gpus, g.GpuMask):
		return txn.Refuse("GPUS_TAKEN", subject, "GPUs of node %s that the placement takes belong to another job", name)
	case shape.GresOverlap(gres, g.Gres):
		return txn.Refuse("GRES_TAKEN", subject, "devices of node %s that the placement takes belong to another job", name)
	case memory+g.MemoryMb > n.Spec.MemoryMb || memory+g.MemoryMb < memory:
		return txn.Refuse("MEMORY_TAKEN", subject, "node %s has %d MiB of memory, %d are taken, %d more are asked for",
			name, n.Spec.MemoryMb, memory, g.MemoryMb)
	case (c.partitionOf(g).GetExclusive() || int(g.Component) < len(c.components) && c.components[g.Component].GetExclusive()) && len(others) > 0:
		return txn.Refuse("NODE_SHARED", subject, "the job wants node %s for itself, and another job is there", name)
	}
	for _, o := range others {
		id, _ := state.UnpackAttempt(o)
		if other := c.m.State.Job(id); c.m.exclusiveOn(other, n.Number) {
			return txn.Refuse("NODE_EXCLUSIVE", subject, "job %d has node %s for itself", id, name)
		}
	}
	return nil
}

// CheckFree checks only that a node has a group's other devices, and that no job but the suspended ones holds what the group takes.
func (m *Manager) CheckFree(n *apiv1.Node, g *apiv1.NodeGroup, components []*apiv1.ResourceRequest, suspends []uint32) *apiv1.ErrorDetail {
	if refusal := checkGres(n, g); refusal != nil {
		return refusal
	}
	check := placementCheck{m: m, components: components, suspends: suspends}
	return check.free(n, g)
}

// exclusiveOn reports whether a placed job has one of its nodes for itself.
func (m *Manager) exclusiveOn(job *apiv1.Job, node uint32) bool {
	if job == nil {
		return false
	}
	isExclusive := func(r *apiv1.ResourceRequest) bool {
		return r.GetExclusive() || m.State.Partition(cmp.Or(r.GetComponentPartition(), job.Status.Partition)).GetExclusive()
	}
	components := job.Spec.Resources.GetComponents()
	if len(components) == 0 {
		return isExclusive(job.Spec.Resources)
	}
	for _, g := range m.State.Attempt(job.Id, job.Status.Attempt).GetPlacement().GetGroups() {
		if slices.Contains(g.Nodes, node) {
			return int(g.Component) < len(components) && isExclusive(components[g.Component])
		}
	}
	return isExclusive(nil)
}

// withoutSuspended takes those who lend to a placement out of a node's other owners, and their CPUs out of those that are taken. Who was suspended before,
// and is not named, keeps its CPUs but does not count as sharing the node.
func (c *placementCheck) withoutSuspended(n *apiv1.Node, taken, others []uint64) (cpus, owners []uint64) {
	for _, owner := range others {
		a := c.m.State.Attempt(state.UnpackAttempt(owner))
		if a.State == records.AttemptRunning && slices.Contains(c.suspends, a.JobId) {
			continue
		}
		cpus = shape.Union(cpus, shape.Common(taken, records.CPUsOn(a, n.Number)))
		if len(a.Suspension.GetForJobs()) == 0 {
			owners = append(owners, owner)
		}
	}
	return cpus, owners
}

// checkGres checks that a node has the other devices that a placement takes there, each name once.
func checkGres(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	for i, s := range g.Gres {
		if shape.Trim(s.Mask) == nil || i > 0 && g.Gres[i-1].Name >= s.Name {
			return txn.Refuse("PLACEMENT_INVALID", "node "+n.Spec.Name, "the placement names the devices %q without taking any, twice or out of order", s.Name)
		}
		if shape.Without(s.Mask, shape.GresUnits(n.Spec, s.Name, "")) != nil {
			return txn.Refuse("PLACEMENT_INVALID", "node "+n.Spec.Name, "the placement takes %s devices that node %s does not have", s.Name, n.Spec.Name)
		}
	}
	return nil
}

// usable checks that nothing is taken that is out of use because of a condition.
func (c *placementCheck) usable(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	for _, d := range []struct {
		what, reason string
		mask         []uint64
		of           func(*apiv1.Condition) []uint64
	}{
		{"CPU", "CPUS_UNUSABLE", shape.Common(g.CpuMask, n.CpusUnusableMask), (*apiv1.Condition).GetCpuMask},
		{"GPU", "GPUS_UNUSABLE", shape.Common(g.GpuMask, n.GpusUnusableMask), (*apiv1.Condition).GetGpuMask},
	} {
		if d.mask == nil {
			continue
		}
		for _, condition := range n.Conditions {
			if condition.Severity == records.ConditionFailed && shape.Overlap(d.of(condition), d.mask) {
				return txn.Refuse(d.reason, "node "+n.Spec.Name, "%s %s of node %s gets no new work: %s", d.what, notation.Mask(d.mask), n.Spec.Name,
					records.DescribeCondition(condition))
			}
		}
		return txn.Refuse(d.reason, "node "+n.Spec.Name, "%s %s of node %s gets no new work", d.what, notation.Mask(d.mask), n.Spec.Name)
	}
	return nil
}

// checkPlacement checks the nodes' side.
func (m *Manager) checkPlacement(p *logv1.Place, job *apiv1.Job, current *apiv1.Attempt, replacing bool) *apiv1.ErrorDetail {
	invalid := func(why string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(job.Id), "the placement of job %d %s", job.Id, fmt.Sprintf(why, args...))
	}
	nodes := 0
	for _, g := range p.Placement.GetGroups() {
		nodes += len(g.Nodes)
		if g.Tasks == 0 || g.Tasks > shape.MaxTasks {
			return invalid("has %d tasks on a node", g.Tasks)
		}
	}
	if nodes == 0 || nodes != len(p.Placement.Epochs) {
		return invalid("has %d nodes and %d epochs", nodes, len(p.Placement.GetEpochs()))
	}
	if shape.Tasks(p.Placement) > shape.MaxTasks {
		return invalid("has more than %d tasks", shape.MaxTasks)
	}
	if o := job.Spec.TaskOptions; job.Spec.Kind == apiv1.JobKind_JOB_KIND_RUN && len(o.GetPrograms()) > 0 {
		if refusal := admission.CheckPrograms(o, shape.Tasks(p.Placement)); refusal != nil {
			return invalid("does not fit its programs: %s", refusal.Sentence)
		}
	}
	check := placementCheck{
		m: m, job: job, partition: m.State.Partition(p.Partition), components: shape.Components(job.Spec.Resources),
		seen: make(map[uint32]bool, nodes), suspends: p.Suspends,
	}
	if replacing {
		check.own = current
	}
	check.learn(job, p, current)
	var refusal *apiv1.ErrorDetail
	if check.reserved, refusal = m.Reservations.ScopeOf(m.View(), p, job, check.own, runs.LeewayOf(m.View(), job)); refusal != nil {
		return refusal
	}
	if refusal := check.nodes(p.Placement); refusal != nil {
		return refusal
	}
	if !replacing {
		if refusal := check.reserved.CheckLicenses(job); refusal != nil {
			return refusal
		}
	}
	if spares := len(records.NodesOf(p.Spares)); spares != len(p.Spares.GetEpochs()) {
		return invalid("has %d spare nodes and %d epochs of them", spares, len(p.Spares.GetEpochs()))
	}
	check.spares = true
	return check.nodes(p.Spares)
}
