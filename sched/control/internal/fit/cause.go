package fit

// This file words the cause of a refusal. The planner has decided by then: arithmetic here only chooses the clearest message.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/sched"
)

func (q *fitQuery) refuse(reason, format string, args ...any) *apiv1.ErrorDetail {
	subject := "partition " + q.partition
	if q.reservation != "" {
		subject = "reservation " + q.reservation
	}
	return &apiv1.ErrorDetail{Reason: reason, Subject: subject, Sentence: fmt.Sprintf(format, args...)}
}

// scope names the nodes that the query may use.
func (q *fitQuery) scope() string {
	if q.reservation == "" {
		return "partition " + q.partition
	}
	return fmt.Sprintf("reservation %s in partition %s", q.reservation, q.partition)
}

// explain turns the planner's verdict into a refusal with a cause and a remedy.
func (c *idleCluster) explain(q *fitQuery, why sched.Reason) *apiv1.ErrorDetail {
	if refusal := c.checkNodeSet(q); refusal != nil {
		return refusal
	}
	if c.reservations[q.reservation].Shares != nil {
		return q.refuse("RESOURCES_IMPOSSIBLE", "%s; request less, and no whole nodes", idleWording.Replace(why.Sentence))
	}
	if len(q.request.Components) > 0 {
		return c.explainComponents(q)
	}
	if refusal := explainSegment(q); refusal != nil {
		return refusal
	}
	cause := cmp.Or(explainCPUsPerGPU(q), c.explainTotals(q), idleWording.Replace(why.Sentence))
	return q.refuse("RESOURCES_IMPOSSIBLE", "%s; %s", cause, c.remedy(q))
}

// idleWording adapts the planner's reasons, which are written for jobs that wait for free resources.
var idleWording = strings.NewReplacer(" free ", " ")

func (c *idleCluster) explainComponents(q *fitQuery) *apiv1.ErrorDetail {
	for i, request := range q.request.Components {
		alone := *q
		alone.resources, alone.request = q.resources.Components[i], request
		alone.partition = cmp.Or(request.Partition, q.partition)
		if why := c.ask(&alone, request); why.Code != sched.None {
			refusal := c.explain(&alone, why)
			refusal.Sentence = fmt.Sprintf("component %d: %s", i, refusal.Sentence)
			return refusal
		}
	}
	return q.refuse("RESOURCES_IMPOSSIBLE", "each component fits %s alone, but there are not enough suitable nodes to give each its own; %s",
		q.scope(), generalRemedy)
}

// checkNodeSet refuses what no node size can cure: a named node that is elsewhere, or more nodes than there are. It therefore also
// decides while some nodes have never registered.
func (c *idleCluster) checkNodeSet(q *fitQuery) *apiv1.ErrorDetail {
	usable := map[string]bool{}
	for _, node := range c.usableNodes(q) {
		usable[node.Name] = true
	}
	size := uint64(c.partitions[q.partition].size)
	if q.reservation != "" {
		size = uint64(len(usable))
	}
	var nodes uint64
	for _, r := range shape.Components(q.resources) {
		if own := r.GetComponentPartition(); own != "" && own != q.partition {
			continue
		}
		for _, name := range r.GetNodeList() {
			if _, registered := c.numbers[name]; registered && !usable[name] {
				return &apiv1.ErrorDetail{Reason: "NODE_NOT_IN_PARTITION", Subject: "node " + name,
					Sentence: fmt.Sprintf("node %s is not in %s; remove it from --nodelist or submit where it belongs", name, q.scope())}
			}
		}
		need := shape.Of(r)
		nodes += min(need.NodesMin, need.Tasks)
	}
	spares := uint64(q.request.Spares) + (nodes*uint64(q.request.SparePercent)+99)/100
	switch {
	case nodes+spares <= size:
		return nil
	case size == 0:
		return q.refuse("NODES_TOO_MANY", "%s has no nodes; choose another partition", q.scope())
	case spares > 0:
		return q.refuse("NODES_TOO_MANY", "the job needs %d nodes, %d of them spare, but %s has %d; lower --nodes or --spares",
			nodes+spares, spares, q.scope(), size)
	default:
		return q.refuse("NODES_TOO_MANY", "the job needs %d nodes, but %s has %d; request fewer nodes or choose another partition", nodes, q.scope(), size)
	}
}

// nodeRange returns the node counts that the request gives explicitly; most is 0 if it leaves them to the planner.
func nodeRange(r *sched.Request) (least, most uint64) {
	most = uint64(max(r.NodesMin, r.NodesMax))
	if most > 0 {
		most = max(most, uint64(len(r.Include)))
	}
	return uint64(max(r.NodesMin, 1)), most
}

func explainSegment(q *fitQuery) *apiv1.ErrorDetail {
	segment := uint64(q.request.Segment)
	least, most := nodeRange(&q.request)
	if noCounts := q.request.Tasks == 0 && q.request.GPUsTotal == 0; most == 0 && noCounts && q.request.Constraint == "" {
		least = max(least, uint64(len(q.request.Include)))
		most = least
	}
	if segment == 0 || most == 0 || most/segment*segment >= least {
		return nil
	}
	return q.refuse("REQUEST_INVALID", "--segment=%d does not divide %s; use --nodes=%d or another segment size",
		segment, textfmt.Plural(least, "node"), max(least/segment, 1)*segment)
}

// explainCPUsPerGPU notices that --cpus-per-gpu gives fewer CPUs than there are tasks.
func explainCPUsPerGPU(q *fitQuery) string {
	need := shape.Of(q.resources)
	_, nodes := nodeRange(&q.request)
	gpus := nodes * need.GPUsPerNode
	cpus := gpus * need.CPUsPerGPU
	tasks := uint64(q.request.Tasks)
	if cpus == 0 || cpus >= tasks || q.request.Overcommit {
		return ""
	}
	verb := "give"
	if gpus == 1 {
		verb = "gives"
	}
	return fmt.Sprintf("%d tasks need %d CPUs, but %s with --cpus-per-gpu=%d %s %d",
		tasks, tasks, textfmt.Plural(gpus, "GPU"), need.CPUsPerGPU, verb, cpus)
}

// explainTotals notices that the job needs more GPUs, CPUs or memory than the largest nodes that it may use have together.
func (c *idleCluster) explainTotals(q *fitQuery) string {
	if !c.knowsNodes(q) {
		return ""
	}
	scope, excluded := q.scope(), map[string]bool{}
	for _, name := range q.request.Exclude {
		scope, excluded[name] = q.scope()+" without the excluded nodes", true
	}
	nodes := slices.DeleteFunc(c.usableNodes(q), func(n *sched.Node) bool { return excluded[n.Name] })
	if len(nodes) == 0 {
		return "--exclude names every node of " + q.scope()
	}
	_, most := nodeRange(&q.request)
	if shape.Of(q.resources).NodesMax == 1 && q.request.GPUsTotal == 0 && q.request.Constraint == "" {
		most = 1
	}
	need := quota.Least(q.resources)
	gpu := strings.TrimSpace(q.request.GPUType + " GPU")
	for _, resource := range []struct {
		needed uint64
		has    func(*sched.Node) uint64
		format func(uint64) string
	}{
		{need.GPUs, func(n *sched.Node) uint64 { return countGPUs(n, q.request.GPUType) }, func(n uint64) string { return textfmt.Plural(n, gpu) }},
		{need.CPUs, func(n *sched.Node) uint64 { return uint64(n.CPUs) }, func(n uint64) string { return textfmt.Plural(n, "CPU") }},
		{need.MemoryMB, func(n *sched.Node) uint64 { return n.MemoryMB }, func(n uint64) string { return memorySize(n) + " of memory" }},
	} {
		available := sumOfLargest(nodes, most, resource.has)
		if resource.needed <= available {
			continue
		}
		needed, has := resource.format(resource.needed), resource.format(available)
		switch {
		case most == 1:
			return fmt.Sprintf("the job needs %s on one node, but the largest node in %s has %s", needed, scope, has)
		case most > 0 && most < uint64(len(nodes)):
			return fmt.Sprintf("the job needs %s on %d nodes, but the %d largest nodes in %s have %s", needed, most, most, scope, has)
		default:
			return fmt.Sprintf("the job needs %s, but %s has %s", needed, scope, has)
		}
	}
	return ""
}

// sumOfLargest adds up an amount over the count nodes that have most of it; over all nodes if count is 0.
func sumOfLargest(nodes []*sched.Node, count uint64, amount func(*sched.Node) uint64) (sum uint64) {
	amounts := make([]uint64, len(nodes))
	for i, node := range nodes {
		amounts[i] = amount(node)
	}
	slices.Sort(amounts)
	if count > 0 && count < uint64(len(amounts)) {
		amounts = amounts[uint64(len(amounts))-count:]
	}
	for _, n := range amounts {
		sum += n
	}
	return sum
}

// countGPUs counts a node's GPUs of one type, or of any if gpuType is empty.
func countGPUs(n *sched.Node, gpuType string) (count uint64) {
	for _, has := range n.GPUs {
		if has != "" && (gpuType == "" || has == gpuType) {
			count++
		}
	}
	return count
}

// memorySize writes MiB as --mem takes them.
func memorySize(mib uint64) string {
	if mib%1024 == 0 {
		return fmt.Sprintf("%dG", mib/1024)
	}
	return fmt.Sprintf("%dM", mib)
}
