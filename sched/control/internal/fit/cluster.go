package fit

import (
	"fmt"
	"reflect"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// idleCluster is a planner's view in which every registered node is healthy and empty. The nodes of pools are powered
// down, so that their maximum counts, and all others are up.
type idleCluster struct {
	revision *apiv1.Revision
	planner  *sched.View
	// specs and nodes are indexed by node number; numbers maps names to them. A removed node has no spec.
	specs   []*apiv1.NodeSpec
	nodes   []sched.Node
	numbers map[string]uint32
	// partitions and reservations are by name.
	partitions   map[string]idlePartition
	reservations map[string]sched.Window
}

// idlePartition is what refusals need to know about a partition.
type idlePartition struct {
	registered *fsm.NodeSet
	// size also counts the nodes that the partition names and that have never registered.
	size     int
	maxNodes uint32
}

// maxNodesSuffix names the planner's second copy of a partition that has a MaxNodes limit. Only that copy has the limit, because the
// planner does not compare a request with the nodes once --nodes exceeds it. No partition name contains a space.
const maxNodesSuffix = " with MaxNodes"

// trialTime is when jobs are planned on the idle cluster: in 1970, before every reservation.
const trialTime sched.Time = 1000

// inventoryChange is ordered by how many verdicts the change invalidates.
type inventoryChange int

const (
	nothingChanged inventoryChange = iota
	nodesAdded
	changedOtherwise
)

func newIdleCluster(v *fsm.View) *idleCluster {
	c := &idleCluster{planner: sched.NewView(), numbers: map[string]uint32{}}
	c.update(v, true)
	return c
}

// update takes over the nodes, partitions and reservations of v and reports how the nodes changed. reconfigured says that the
// network topology may be different.
func (c *idleCluster) update(v *fsm.View, reconfigured bool) inventoryChange {
	c.revision = v.Revision()
	c.updatePartitions(v)
	c.updateReservations(v)
	c.planner.SetPools(poolsWithoutFailures(v))
	if missing := int(v.NextNodeNumber()) - len(c.nodes); missing > 0 {
		c.specs = append(c.specs, make([]*apiv1.NodeSpec, missing)...)
		c.nodes = append(c.nodes, make([]sched.Node, missing)...)
	}
	change := c.dropRemovedNodes(v)
	for n := range v.Nodes() {
		oldSpec := c.specs[n.Number]
		if oldSpec == n.Spec && !reconfigured {
			continue
		}
		node := mirror.IdleNode(v, sched.NodeID(n.Number), lastingSpec(v, n))
		if n.Power != nil {
			node.Power = sched.Power{Pool: n.Power.Pool, State: sched.PowerDown}
		}
		if oldSpec == nil {
			change = max(change, nodesAdded)
		} else if !reflect.DeepEqual(node, c.nodes[n.Number]) {
			change = changedOtherwise
		}
		c.specs[n.Number], c.nodes[n.Number], c.numbers[node.Name] = n.Spec, node, n.Number
		c.planner.SetNode(node)
	}
	return change
}

// lastingSpec returns a node's specification, or its pool's shape if its next job will run on a new machine.
func lastingSpec(v *fsm.View, n *apiv1.Node) *apiv1.NodeSpec {
	if pools.IsRetired(n) || pools.IsOff(n) {
		return pools.ShapeSpec(pools.Configured(v, n.Power.Pool).Shape, n.Spec.Name)
	}
	return n.Spec
}

// poolsWithoutFailures returns the pools for the idle cluster, where only their maximum matters.
func poolsWithoutFailures(v *fsm.View) []sched.Pool {
	all := mirror.Pools(v)
	for i := range all {
		all[i].RetryAt, all[i].Failure = 0, ""
	}
	return all
}

func (c *idleCluster) dropRemovedNodes(v *fsm.View) inventoryChange {
	change := nothingChanged
	for number, spec := range c.specs {
		if spec == nil || v.RegisteredNode(uint32(number)) != nil {
			continue
		}
		c.planner.RemoveNode(sched.NodeID(number))
		c.specs[number], c.nodes[number] = nil, sched.Node{}
		delete(c.numbers, spec.Name)
		change = changedOtherwise
	}
	return change
}

func (c *idleCluster) updatePartitions(v *fsm.View) {
	c.partitions = map[string]idlePartition{}
	var all []sched.Partition
	for _, p := range v.Configuration().GetPartitions() {
		c.partitions[p.Name] = idlePartition{registered: v.PartitionNodes(p.Name), size: v.PartitionSize(p.Name), maxNodes: p.MaxNodes}
		open := mirror.Partition(v, p)
		open.Down, open.MaxTimeS, open.MaxNodes = false, 0, 0
		all = append(all, open)
		if p.MaxNodes > 0 {
			limited := open
			limited.Name, limited.MaxNodes = p.Name+maxNodesSuffix, p.MaxNodes
			all = append(all, limited)
		}
	}
	c.planner.SetPartitions(all)
}

func (c *idleCluster) updateReservations(v *fsm.View) {
	c.reservations = map[string]sched.Window{}
	var all []sched.Window
	for entry := range v.Entries(state.EntryReservation) {
		reservation := mirror.Window(entry.GetReservation())
		reservation.Recurs = false
		c.reservations[reservation.Name] = reservation
		all = append(all, reservation)
	}
	c.planner.SetWindows(all)
}

// knowsNodes reports whether every node that the query could use has registered. Those of a reservation always have.
func (c *idleCluster) knowsNodes(q *fitQuery) bool {
	p := c.partitions[q.partition]
	return q.reservation != "" || p.registered.Len() == p.size
}

// usableNodes returns the registered nodes that the query may use, whatever their size.
func (c *idleCluster) usableNodes(q *fitQuery) []*sched.Node {
	registered := c.partitions[q.partition].registered
	var nodes []*sched.Node
	if q.reservation == "" {
		for number := range registered.All() {
			nodes = append(nodes, &c.nodes[number])
		}
		return nodes
	}
	for _, id := range c.reservations[q.reservation].Nodes {
		if registered.Has(uint32(id)) {
			nodes = append(nodes, &c.nodes[id])
		}
	}
	return nodes
}

// ask returns why the planner could never place a request where the query may run; the code is sched.None if it could.
func (c *idleCluster) ask(q *fitQuery, request sched.Request) sched.Reason {
	if !c.knowsNodes(q) {
		return c.askWithoutNodes(q, request)
	}
	if request.Contiguous { // The search for a range tries every length, so first rule out a job that is simply too large.
		scattered := request
		scattered.Contiguous = false
		if why := c.planner.Impossible(q.job(scattered, q.partition), nil); why.Code != sched.None {
			return why
		}
	}
	why := c.planner.Impossible(q.job(request, q.partition), nil)
	if why.Code == sched.None && (request.Spares > 0 || request.SparePercent > 0) {
		return c.askAboutSpares(q, request)
	}
	return why
}

// askAboutSpares plans a job with spare nodes. Impossible only counts them among the job's nodes, but each spare must be as large as the
// largest share that the planner gives to one of those.
func (c *idleCluster) askAboutSpares(q *fitQuery, request sched.Request) sched.Reason {
	bare := request
	bare.Spares, bare.SparePercent = 0, 0
	if why := c.planner.Impossible(q.job(bare, q.partition), nil); why.Code != sched.None || q.reservation != "" {
		return why // No reservation is active at trialTime, so a job in one cannot be planned.
	}
	request.SwitchesUntil, request.MixedProfiles = 0, true
	job := q.job(request, q.partition)
	job.ID, job.Attempt, job.TimeLimitS = 1, 1, 1
	if f := c.planner.Try(trialTime, sched.DefaultLimits(), job); f.Start == trialTime || f.Reason.Code == sched.NodesStarting {
		return sched.Reason{}
	}
	return sched.Reason{Code: sched.BadConstraints, Sentence: fmt.Sprintf(
		"the job fits %s, but too few of the remaining nodes are large enough to be its spares", q.scope())}
}

// askWithoutNodes finds only the contradictions within a request.
func (c *idleCluster) askWithoutNodes(q *fitQuery, request sched.Request) sched.Reason {
	// In a partition that is down, the planner checks that a request is consistent and looks at no node.
	parts := request.Components
	if len(parts) == 0 {
		parts = []sched.Request{request}
	}
	blind := sched.NewView()
	blind.SetPartitions([]sched.Partition{{Name: q.partition, Down: true, Nodes: make([]sched.NodeID, c.partitions[q.partition].size)}})
	for _, part := range parts {
		if why := blind.Impossible(q.job(part, q.partition), nil); why.Code != sched.None {
			return why
		}
	}
	return sched.Reason{}
}

// judge returns the refusal of a query, or nil if the job can run.
func (c *idleCluster) judge(q *fitQuery) *apiv1.ErrorDetail {
	if why := c.ask(q, q.request); why.Code != sched.None {
		return c.explain(q, why)
	}
	if !c.knowsNodes(q) {
		return c.checkNodeSet(q)
	}
	if most := c.partitions[q.partition].maxNodes; most > 0 {
		if why := c.planner.Impossible(q.job(q.request, q.partition+maxNodesSuffix), nil); why.Code != sched.None {
			return q.refuse("RESOURCES_IMPOSSIBLE", "the job does not fit on %s, the MaxNodes limit of partition %s; %s",
				textfmt.Plural(most, "node"), q.partition, generalRemedy)
		}
	}
	if len(q.limits) == 0 {
		return nil
	}
	limits := map[string][]sched.Quota{q.partition: q.limits}
	if why := c.planner.Impossible(q.job(q.request, q.partition), limits); why.Code != sched.None {
		return &apiv1.ErrorDetail{Reason: "LIMIT_EXCEEDED", Subject: "limits",
			Sentence: fmt.Sprintf("%s; request less, or use another account or QOS", why.Sentence)}
	}
	return nil
}
