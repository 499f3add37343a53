package admission

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file is how Apply compares a request with the nodes below level.PlannerDecidesFit. The replay of an old log must reach the
// same verdicts, so it is frozen, mistakes included. New job options belong in the planner, not here.

// estimateCapacity says why the nodes of a partition seem too few or too small for a job.
func estimateCapacity(v *state.View, spec *apiv1.JobSpec, p *apiv1.Partition) *apiv1.ErrorDetail {
	if v.NodeCount() == 0 {
		return nil // nothing is known of the machines yet
	}
	if size, need := v.PartitionSize(p.Name), shape.Of(spec.Resources); len(spec.Resources.GetComponents()) > 0 && need.NodesMin > uint64(size) {
		return txn.Refuse("NODES_TOO_MANY", "partition "+p.Name, "asks for %d nodes for all its components; partition %s has %d", need.NodesMin, p.Name, size)
	}
	for _, r := range shape.Components(spec.Resources) {
		if refusal := checkComponent(v, r, p); refusal != nil {
			return refusal
		}
	}
	return nil
}

// estimateSegments refuses a segment size that seems to divide none of the allowed node counts.
func estimateSegments(v *state.View, r *apiv1.ResourceRequest) *apiv1.ErrorDetail {
	segment, need := uint64(r.GetSegment()), shape.Of(r)
	if v.Level() >= level.UnevenLayouts && need.GPUsPerNode == 0 {
		need.NodesMax = mostNodes(r, need)
	} else if v.Level() >= level.UnevenLayouts && r.GetNodesMin() == 0 && need.GPUsTotal >= need.GPUsPerNode {
		need.NodesMin, need.NodesMax = need.GPUsTotal/need.GPUsPerNode, need.GPUsTotal/need.GPUsPerNode
	}
	if segment > 0 && need.NodesMax/segment*segment < need.NodesMin {
		down := need.NodesMin / segment * segment
		return txn.Refuse("REQUEST_INVALID", "segment", "asks for %d nodes in segments of %d, which does not divide them; ask for %d nodes, or for other segments",
			need.NodesMin, segment, max(down, segment))
	}
	return nil
}

// checkComponent says why a partition could never have the nodes of a request.
func checkComponent(v *state.View, r *apiv1.ResourceRequest, p *apiv1.Partition) *apiv1.ErrorDetail {
	for _, name := range r.GetNodeList() {
		if n := v.NodeByName(name); n != nil && !v.PartitionNodes(p.Name).Has(n.Number) {
			return txn.Refuse("NODE_NOT_IN_PARTITION", "node "+name, "node %s is not in partition %s", name, p.Name)
		}
	}
	need := shape.Of(r)
	if v.Level() >= level.GPUBundles {
		need.NodesMax = mostNodes(r, need)
	}
	if v.Level() >= level.UnevenLayouts && r.GetNtasks() > 0 {
		need.PerNode = min(need.PerNode, need.Tasks) // Beside a number of tasks it is the most.
	}
	size := v.PartitionSize(p.Name)
	if size > 0 && excluded(v, r, p) >= size {
		return txn.Refuse("RESOURCES_IMPOSSIBLE", "partition "+p.Name, "excludes every node of partition %s", p.Name)
	}
	if need.NodesMin > uint64(size) {
		return txn.Refuse("NODES_TOO_MANY", "partition "+p.Name, "asks for %d nodes; partition %s has %d", need.NodesMin, p.Name, size)
	}
	if v.PartitionNodes(p.Name).Len() < size {
		return nil // some machines have never joined: nobody knows what they have
	}
	return checkMachines(v, r, need, p)
}

// mostNodes is need.NodesMax, but for GPUs in all and nothing else: these get as many nodes as it takes.
func mostNodes(r *apiv1.ResourceRequest, need shape.Need) uint64 {
	if r.GetNodesMin()+r.GetNodesMax()+r.GetNtasks() == 0 && need.GPUsPerTask+need.TasksPerGPU == 0 {
		return max(need.NodesMax, need.GPUsTotal)
	}
	return need.NodesMax
}

// excluded counts the nodes of a partition that a request excludes.
func excluded(v *state.View, r *apiv1.ResourceRequest, p *apiv1.Partition) int {
	names := slices.Clone(r.GetExclude())
	slices.Sort(names)
	n := 0
	for _, name := range slices.Compact(names) {
		if node := v.NodeByName(name); node != nil && v.PartitionNodes(p.Name).Has(node.Number) {
			n++
		}
	}
	return n
}

// perNode is what each node must have at least.
type perNode struct{ cpus, gpus, memory uint64 }

func needOfNode(r *apiv1.ResourceRequest, need shape.Need) perNode {
	n := perNode{cpus: need.TasksPerNode() * need.CPUsPerTask, gpus: max(need.GPUsPerNode, need.TasksPerNode()*need.GPUsPerTask)}
	if need.Tasks == 1 && need.NodesMin == 1 && (r.GetNtasks() == 1 || r.GetMemoryPerGpuMb() > 0 && r.GetNtasks() == 0 && need.NodesMax == 1) {
		n.gpus = max(n.gpus, need.GPUsTotal) // One task has all its GPUs on its node.
	}
	if r.GetOvercommit() {
		n.cpus = 1
	} else if need.CPUsPerGPU > 0 {
		n.cpus = max(n.cpus, saturate(need.CPUsPerGPU, n.gpus))
	}
	switch {
	case r.GetMemoryPerNodeMb() > 0:
		n.memory = r.GetMemoryPerNodeMb()
	case r.GetMemoryPerCpuMb() > 0:
		n.memory = saturate(r.GetMemoryPerCpuMb(), n.cpus)
	case r.GetMemoryPerGpuMb() > 0:
		n.memory = saturate(r.GetMemoryPerGpuMb(), max(1, n.gpus))
	}
	return n
}

// saturate multiplies without overflow.
func saturate(a, b uint64) uint64 {
	if b != 0 && a > ^uint64(0)/b {
		return ^uint64(0)
	}
	return a * b
}

func gpusOf(c state.Class, kind string) uint64 {
	if kind == "" {
		return c.GPUs
	}
	return c.Types[kind]
}

// devicesOf returns how many devices of a request's entry each node of a class has.
func devicesOf(c state.Class, g *apiv1.GresRequest) uint64 {
	switch {
	case g.Name == bounds.GPUName:
		return gpusOf(c, g.Type)
	case g.Type != "":
		return c.Gres[g.Name+":"+g.Type]
	default:
		return c.Gres[g.Name]
	}
}

// hasDevices reports whether each node of a class has the devices that a request lists.
func hasDevices(c state.Class, r *apiv1.ResourceRequest) bool {
	return !slices.ContainsFunc(r.GetGres(), func(g *apiv1.GresRequest) bool { return devicesOf(c, g) < uint64(g.Count) })
}

// lackingDevices says which devices no node of the classes has enough of.
func lackingDevices(classes []state.Class, r *apiv1.ResourceRequest, p *apiv1.Partition) string {
	for _, g := range r.GetGres() {
		most := uint64(0)
		for _, c := range classes {
			most = max(most, devicesOf(c, g))
		}
		if uint64(g.Count) > most {
			what := g.Name
			if g.Name == bounds.GPUName {
				what = "GPUs"
			}
			if g.Type != "" {
				what += " of type " + g.Type
			}
			return fmt.Sprintf("asks for %d %s per node; the largest node in partition %s has %d", g.Count, what, p.Name, most)
		}
	}
	return ""
}

// checkMachines compares a request with the machines of a partition, drained and lost ones too: those come back.
func checkMachines(v *state.View, r *apiv1.ResourceRequest, need shape.Need, p *apiv1.Partition) *apiv1.ErrorDetail {
	classes := v.PartitionClasses(p.Name)
	for _, name := range r.GetExclude() {
		if n := v.NodeByName(name); n != nil && v.PartitionNodes(p.Name).Has(n.Number) {
			classes = state.Count(classes, state.ClassOf(n.Spec), -1)
		}
	}
	impossible := func(sentence string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("RESOURCES_IMPOSSIBLE", "partition "+p.Name, sentence, args...)
	}
	one := needOfNode(r, need)
	var most perNode
	var fitting []state.Class
	nodes := uint64(0)
	for _, c := range classes {
		gpus := gpusOf(c, r.GetGpuType())
		most = perNode{max(most.cpus, c.CPUs), max(most.gpus, gpus), max(most.memory, c.MemoryMB)}
		if c.CPUs >= one.cpus && gpus >= one.gpus && c.MemoryMB >= one.memory && hasDevices(c, r) {
			fitting = append(fitting, c)
			nodes += c.Nodes
		}
	}
	if lacking := lackingDevices(classes, r, p); lacking != "" {
		return impossible("%s", lacking)
	}
	kind := ""
	if r.GetGpuType() != "" {
		kind = " of type " + r.GetGpuType()
	}
	switch {
	case one.cpus > most.cpus && need.PerNode > 0:
		return impossible("asks for %d CPUs per node; the largest node in partition %s has %d", one.cpus, p.Name, most.cpus)
	case one.cpus > most.cpus:
		return impossible("asks for %d CPUs per task; the largest node in partition %s has %d", one.cpus, p.Name, most.cpus)
	case one.gpus > most.gpus:
		return impossible("asks for %d GPUs%s per node; the largest node in partition %s has %d", one.gpus, kind, p.Name, most.gpus)
	case one.memory > most.memory:
		return impossible("asks for %d MiB of memory per node; the largest node in partition %s has %d", one.memory, p.Name, most.memory)
	case need.NodesMin > nodes && len(r.GetGres()) > 0:
		return impossible("asks for %d nodes with %d CPUs, %d MiB of memory and all the devices it lists each; partition %s has %d such nodes",
			need.NodesMin, one.cpus, one.memory, p.Name, nodes)
	case need.NodesMin > nodes:
		return impossible("asks for %d nodes with %d CPUs, %d GPUs%s and %d MiB of memory each; partition %s has %d such nodes",
			need.NodesMin, one.cpus, one.gpus, kind, one.memory, p.Name, nodes)
	}
	if refusal := checkTotals(r, need, fitting, p, impossible); refusal != nil || v.Level() < level.GPUBundles {
		return refusal
	}
	if v.Level() >= level.UnevenLayouts && dealsOut(r, need, fitting, nodes) {
		return nil
	}
	return checkBundles(r, need, fitting, impossible)
}

// dealsOut reports whether a request's tasks and its GPUs, each dealt as evenly as can be, fit on an allowed number of some nodes.
func dealsOut(r *apiv1.ResourceRequest, need shape.Need, fitting []state.Class, nodes uint64) bool {
	if r.GetNtasks() == 0 || need.GPUsPerTask+need.GPUsPerNode+need.TasksPerGPU > 0 {
		return false
	}
	for n := min(need.NodesMin, need.Tasks); n <= min(need.NodesMax, need.Tasks, need.GPUsTotal, nodes); n++ {
		each := need
		each.PerNode, each.GPUsPerNode = (need.Tasks+n-1)/n, (need.GPUsTotal+n-1)/n
		one, enough := needOfNode(r, each), uint64(0)
		for _, c := range fitting {
			if c.CPUs >= one.cpus && gpusOf(c, r.GetGpuType()) >= one.gpus && c.MemoryMB >= one.memory {
				enough += c.Nodes
			}
		}
		if enough >= n && n%uint64(max(r.GetSegment(), 1)) == 0 {
			return true
		}
	}
	return false
}

// checkBundles checks that a number of GPUs in all can be spread: each node gets one at least, and where tasks are counted it gets tasks and GPUs in
// the ratio of the whole job.
func checkBundles(r *apiv1.ResourceRequest, need shape.Need, fitting []state.Class, impossible func(string, ...any) *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	if need.GPUsTotal == 0 || need.GPUsPerTask+need.GPUsPerNode > 0 {
		return nil
	}
	nodes := min(need.NodesMin, need.Tasks)
	if need.GPUsTotal < nodes {
		return impossible("asks for %d GPUs on %d nodes; each node has one at least: ask for fewer nodes, or for GPUs per node", need.GPUsTotal, nodes)
	}
	if r.GetNtasks() == 0 {
		return nil
	}
	bundles := need.Tasks // their greatest common divisor
	for rest := need.GPUsTotal; rest != 0; {
		bundles, rest = rest, bundles%rest
	}
	tasks, gpus := need.Tasks/bundles, need.GPUsTotal/bundles
	room := func(c state.Class) uint64 {
		if r.GetOvercommit() {
			return gpusOf(c, r.GetGpuType()) / gpus
		}
		return min(gpusOf(c, r.GetGpuType())/gpus, c.CPUs/need.CPUsPerTask/tasks)
	}
	if bundles < nodes || best(fitting, need.NodesMax, room) < bundles {
		return impossible("its %d tasks and %d GPUs go to nodes in bundles of %d tasks with %d GPUs, which does not work out; ask for GPUs per node or per task",
			need.Tasks, need.GPUsTotal, tasks, gpus)
	}
	return nil
}

// checkTotals compares what a request asks for in all with the most that as many nodes as it allows could give.
func checkTotals(r *apiv1.ResourceRequest, need shape.Need, fitting []state.Class, p *apiv1.Partition,
	impossible func(string, ...any) *apiv1.ErrorDetail) *apiv1.ErrorDetail {
	room := func(c state.Class) uint64 {
		n := c.CPUs / need.CPUsPerTask
		if r.GetOvercommit() {
			n = shape.MaxTasks
		}
		if need.TasksPerGPU > 0 {
			n = min(n, saturate(gpusOf(c, r.GetGpuType()), need.TasksPerGPU))
		}
		if need.GPUsPerTask > 0 {
			n = min(n, gpusOf(c, r.GetGpuType())/need.GPUsPerTask)
		}
		if per := saturate(r.GetMemoryPerCpuMb(), need.CPUsPerTask); per > 0 {
			n = min(n, c.MemoryMB/per)
		}
		if need.PerNode > 0 {
			n = min(n, need.PerNode)
		}
		return n
	}
	if most := best(fitting, need.NodesMax, room); need.Tasks > most {
		return impossible("asks for %d tasks of %d CPUs each on at most %d nodes; partition %s has capacity for %d",
			need.Tasks, need.CPUsPerTask, need.NodesMax, p.Name, most)
	}
	gpus := func(c state.Class) uint64 { return gpusOf(c, r.GetGpuType()) }
	if most := best(fitting, need.NodesMax, gpus); need.GPUsTotal > most {
		return impossible("asks for %d GPUs on at most %d nodes; partition %s has %d", need.GPUsTotal, need.NodesMax, p.Name, most)
	}
	return nil
}

// best adds up a quantity over the nodes that have most of it.
func best(classes []state.Class, nodes uint64, of func(state.Class) uint64) uint64 {
	sorted := slices.SortedFunc(slices.Values(classes), func(a, b state.Class) int {
		switch x, y := of(a), of(b); {
		case x > y:
			return -1
		case x < y:
			return 1
		default:
			return 0
		}
	})
	var sum uint64
	for _, c := range sorted {
		n := min(nodes, c.Nodes)
		sum += n * of(c)
		nodes -= n
	}
	return sum
}
