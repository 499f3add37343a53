package server

// This file decides by exhaustive search whether a request fits a few empty nodes. It restates what the job options mean and
// shares no code with the planner or with package shape.

import (
	"math/bits"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/proto/constraint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// nodeSet has bit i set for the i-th node in the order of names.
type nodeSet uint

// exhaustiveSearch looks for an allocation in one partition.
type exhaustiveSearch struct {
	nodes     []*apiv1.NodeSpec
	partition *apiv1.Partition
	members   nodeSet
}

// newSearch relies on the nodes having registered in the order of their names.
func newSearch(v *fsm.View, partition string) *exhaustiveSearch {
	s := &exhaustiveSearch{partition: v.Partition(partition)}
	for n := range v.Nodes() {
		if v.PartitionNodes(partition).Has(n.Number) {
			s.members |= 1 << len(s.nodes)
		}
		s.nodes = append(s.nodes, n.Spec)
	}
	return s
}

func requestsOf(r *apiv1.ResourceRequest) []*apiv1.ResourceRequest {
	if len(r.Components) > 0 {
		return r.Components
	}
	return []*apiv1.ResourceRequest{r}
}

// canPlace tries every way of giving each component its own free nodes.
func (s *exhaustiveSearch) canPlace(components []*apiv1.ResourceRequest, free nodeSet) bool {
	if len(components) == 0 {
		return true
	}
	for set := free; set != 0; set = (set - 1) & free {
		if s.satisfies(components[0], set) && s.canPlace(components[1:], free&^set) {
			return true
		}
	}
	return false
}

// satisfies reports whether exactly these nodes are a valid allocation for a request.
func (s *exhaustiveSearch) satisfies(r *apiv1.ResourceRequest, set nodeSet) bool {
	var nodes []*apiv1.NodeSpec
	var names []string
	var features [][]string
	perBlock := map[string]uint32{}
	for i, node := range s.nodes {
		if set&(1<<i) != 0 {
			nodes, names, features = append(nodes, node), append(names, node.Name), append(features, node.Features)
			perBlock[node.Block]++
		}
	}
	has := func(name string) bool { return slices.Contains(names, name) }
	lacks := func(name string) bool { return !has(name) }
	if slices.ContainsFunc(r.NodeList, lacks) || slices.ContainsFunc(r.Exclude, has) {
		return false
	}
	span := bits.Len(uint(set)) - bits.TrailingZeros(uint(set))
	if r.Contiguous && span != len(nodes) {
		return false
	}
	for block, count := range perBlock {
		if r.Segment > 0 && (block == "" || count%r.Segment != 0) {
			return false
		}
	}
	d := demandOf(r)
	if r.Constraint != "" {
		c, err := constraint.Parse(r.Constraint)
		if err != nil || c.Check(features) != nil {
			return false
		}
		d.counted = uint32(c.Least())
	}
	proportional := d.allowsNodeCount(uint32(len(nodes)), d.fullNodes()) && s.canShare(d, nodes, 0, 0)
	return proportional || s.canDealOut(d, nodes)
}

// demand is a request with the numbers that follow from its options. A total of 0 follows from the number of nodes.
type demand struct {
	*apiv1.ResourceRequest
	tasks, tasksPerNode, gpus, gpusPerNode uint32
	// counted is how many nodes the constraint counts.
	counted uint32
}

func demandOf(r *apiv1.ResourceRequest) demand {
	d := demand{ResourceRequest: r, tasks: r.Ntasks, tasksPerNode: r.NtasksPerNode, gpus: r.GpusTotal, gpusPerNode: r.GpusPerNode}
	for _, g := range r.Gres {
		if g.Name == "gpu" {
			d.gpusPerNode += g.Count
		}
	}
	switch {
	case r.GpusPerTask > 0 && d.tasks == 0:
		d.tasks = d.gpus / r.GpusPerTask
	case r.NtasksPerGpu == 0:
	case d.tasks == 0 && d.gpus > 0:
		d.tasks = d.gpus * r.NtasksPerGpu
	case d.tasks == 0 && d.tasksPerNode == 0:
		d.tasksPerNode = d.gpusPerNode * r.NtasksPerGpu
	case d.gpus == 0 && d.gpusPerNode == 0:
		d.gpus = divideUp(d.tasks, r.NtasksPerGpu)
	}
	return d
}

func divideUp(a, b uint32) uint32 { return (a + b - 1) / b }

// fullNodes is the node count that a limit of tasks per node implies if it divides the tasks, as in -n8 --ntasks-per-node=4; else 0.
func (d demand) fullNodes() uint32 {
	limited := d.tasksPerNode > 0 || (d.gpusPerNode > 0 && d.GpusPerTask > 0) || (d.gpusPerNode > 0 && d.CpusPerGpu > 0 && !d.Overcommit)
	for tasks := uint32(64); limited && tasks > 0; tasks-- {
		for gpus := range uint32(64) {
			if !d.allowsShare(tasks, gpus) {
				continue
			}
			if d.tasks%tasks != 0 {
				return 0
			}
			return d.tasks / tasks
		}
	}
	return 0
}

// allowsNodeCount checks a number of nodes. implied, unless 0, is the most that a request without --nodes gets.
func (d demand) allowsNodeCount(n, implied uint32) bool {
	named := uint32(len(d.NodeList))
	least, most := max(d.NodesMin, d.counted, 1), max(d.NodesMin, d.NodesMax)
	switch {
	case most > 0:
	case d.counted > 0: // A constraint with counts stands in for --nodes.
		most = d.counted
	case d.gpus > 0 && d.gpusPerNode > 0:
		most = n
	case implied > 0:
		most = implied
	case d.tasks > 0 || d.gpus > 0:
		most = n
	default:
		most = 1
	}
	if d.tasks > 0 { // A job gets no more nodes than it has tasks.
		least = min(least, d.tasks)
	}
	return n >= least && n <= max(most, named)
}

// canDealOut tries the second layout of --ntasks with --gpus: both are dealt out evenly, and every node could hold the largest share.
func (s *exhaustiveSearch) canDealOut(d demand, nodes []*apiv1.NodeSpec) bool {
	n := uint32(len(nodes))
	if d.Ntasks < n || d.GpusTotal < n || d.GpusPerTask+d.gpusPerNode+d.NtasksPerGpu > 0 {
		return false
	}
	tasks, gpus := divideUp(d.tasks, n), divideUp(d.gpus, n)
	implied := uint32(0)
	if d.tasksPerNode > 0 {
		implied = divideUp(d.tasks, d.tasksPerNode)
	}
	if !d.allowsNodeCount(n, implied) {
		return false
	}
	tooSmall := func(node *apiv1.NodeSpec) bool { return !s.holds(node, d, tasks, gpus) }
	return (d.tasksPerNode == 0 || tasks <= d.tasksPerNode) && !slices.ContainsFunc(nodes, tooSmall)
}

// canShare tries every number of tasks and GPUs on the first node, given those placed already.
func (s *exhaustiveSearch) canShare(d demand, nodes []*apiv1.NodeSpec, placedTasks, placedGPUs uint32) bool {
	if len(nodes) == 0 {
		return (d.tasks == 0 || placedTasks == d.tasks) && (d.gpus == 0 || placedGPUs == d.gpus)
	}
	fewest, most := uint32(1), d.tasks-placedTasks
	if d.tasks == 0 {
		fewest, most = max(d.tasksPerNode, 1), max(d.tasksPerNode, 1)
	}
	for tasks := fewest; tasks <= most; tasks++ {
		for gpus := range uint32(len(nodes[0].Gpus)) + 1 {
			if d.allowsShare(tasks, gpus) && s.holds(nodes[0], d, tasks, gpus) && s.canShare(d, nodes[1:], placedTasks+tasks, placedGPUs+gpus) {
				return true
			}
		}
	}
	return false
}

// allowsShare reports whether the request allows these numbers on one node.
func (d demand) allowsShare(tasks, gpus uint32) bool {
	switch {
	case d.tasksPerNode > 0 && tasks > d.tasksPerNode:
		return false
	case d.GpusPerTask > 0 && d.gpusPerNode > 0 && d.tasksPerNode > 0 && d.tasksPerNode*d.GpusPerTask != d.gpusPerNode:
		return false
	case d.GpusPerTask > 0 && d.gpusPerNode > 0 && d.tasks > 0 && gpus < d.gpusPerNode: // The last tasks may not fill their nodes.
		return gpus == tasks*d.GpusPerTask
	case d.gpusPerNode > 0 && gpus != d.gpusPerNode:
		return false
	case d.GpusPerTask > 0:
		return gpus == tasks*d.GpusPerTask
	case d.gpusPerNode > 0: // --cpus-per-gpu then fixes the CPUs that --ntasks must make do with.
		return d.tasks == 0 || d.CpusPerGpu == 0 || d.Overcommit || tasks <= gpus*d.CpusPerGpu
	case d.gpus > 0 && d.tasks > 0: // Each node has tasks and GPUs in the ratio of the whole job.
		return tasks*d.gpus == gpus*d.tasks
	default:
		return (gpus > 0) == (d.gpus > 0)
	}
}

// holds reports whether an empty node is large enough for so many tasks and GPUs.
func (s *exhaustiveSearch) holds(node *apiv1.NodeSpec, d demand, tasks, gpus uint32) bool {
	cpus := max(tasks*max(d.CpusPerTask, 1), gpus*d.CpusPerGpu)
	if d.Overcommit {
		cpus = 1
	}
	memory := d.MemoryPerNodeMb + uint64(cpus)*d.MemoryPerCpuMb + uint64(gpus)*d.MemoryPerGpuMb
	if memory == 0 && !d.MemoryAll {
		memory = uint64(cpus) * s.partition.DefaultMemoryPerCpuMb
	}
	if d.OneThreadPerCore {
		cpus *= node.ThreadsPerCore
	}
	lacksGres := func(g *apiv1.GresRequest) bool { return devicesOn(node, g.Name, g.Type) < g.Count }
	return cpus <= node.Cpus && memory <= node.MemoryMb && gpus <= devicesOn(node, "gpu", d.GpuType) && !slices.ContainsFunc(d.Gres, lacksGres)
}

func devicesOn(node *apiv1.NodeSpec, name, deviceType string) (count uint32) {
	for _, gpu := range node.Gpus {
		if name == "gpu" && (deviceType == "" || gpu.Type == deviceType) {
			count++
		}
	}
	for _, g := range node.Gres {
		if g.Name == name && (deviceType == "" || g.Type == deviceType) {
			count += g.Count
		}
	}
	return count
}
