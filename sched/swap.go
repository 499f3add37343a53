package sched

import (
	"maps"
	"slices"
)

// maxSwaps bounds the swaps of a pass: each is compared with a pool's idle nodes twice a second. Later jobs follow when these have started.
const maxSwaps = 100

// swap is a job that would start if idle nodes did not hold a pool at its maximum, with the nodes that it would get.
type swap struct {
	job   *job
	nodes []NodeID
}

// swapState has the outcome of each class's last turn, so that a pass that does not reach a class keeps its swap.
type swapState map[*class]swap

// Swaps returns, in queue order, the nodes of each job that only idle nodes at a pool's maximum keep from starting. The planner
// requests them once the caller has released enough other nodes. The lists must not be changed.
func (d *Decisions) Swaps() [][]NodeID {
	v := d.view
	maps.DeleteFunc(v.swaps, func(c *class, s swap) bool { return v.jobs[s.job.ID] != s.job || s.job.class != c || s.job.wake != 0 })
	inOrder := slices.SortedFunc(maps.Values(v.swaps), func(a, b swap) int { return a.job.position().compare(b.job.position()) })
	var all [][]NodeID
	for _, s := range inOrder[:min(len(inOrder), maxSwaps)] {
		all = append(all, s.nodes)
	}
	return all
}

// idleMachines counts the nodes of a pool that have a machine and no job.
func (x *index) idleMachines(p *nodePool) int { return Mask(p.machines).countIn(Mask(x.base.idle)) }

// findSwap returns the nodes on which a job would start now, within its quotas, if idle machines did not count against the maximum
// of their pools; nil if there are none. It holds nothing.
func (pr *provisioner) findSwap(q *query, shapes []classShape) []NodeID {
	isHeldByIdle := func(p *nodePool) bool { return p.hasFewerMachinesThanNames() && pr.idx.idleMachines(p) > 0 }
	if q.firm || !slices.ContainsFunc(pr.idx.nodePools, isHeldByIdle) {
		return nil
	}
	pr.supply.ignoresIdle = true
	defer func() { pr.supply.ignoresIdle = false }()

	shapes = slices.Clone(shapes)
	for i := range shapes {
		if shapes[i].lacksOnlyNodes() {
			shapes[i].never = Reason{}
		}
	}
	for _, o := range pr.optionsOf(q, nil, shapes) {
		if open := pr.withColdNodes(o.q, o.shape, true); open != nil {
			if nodes := pr.nodesWithinQuotas(open, o.shape); nodes != nil {
				return nodes
			}
		}
	}
	return nil
}

// lacksOnlyNodes reports whether a shape is complete, and could start if other nodes were available.
func (s *classShape) lacksOnlyNodes() bool {
	return s.largest > 0 && (s.never.Code == NodeNotAvail || s.never.Code == PoolUnavailable)
}

// nodesWithinQuotas returns the nodes and spares that startOn would choose; nil if the job does not fit or exceeds a quota on them.
func (pr *provisioner) nodesWithinQuotas(q *query, s *classShape) []NodeID {
	picks := pr.fitter.search(q, s)
	if picks == nil {
		return nil
	}
	own, spares, ok := pr.fitter.addSpares(q, s, picks)
	if !ok {
		if fewer := pr.fitter.shrinkForSpares(q, s, len(picks)); fewer != nil {
			return pr.nodesWithinQuotas(q, fewer)
		}
		return nil
	}
	if pr.quotas.applyTo(q.class, s.part.Name) && pr.quotas.check(q, s.part.Name, pr.idx.useOf(s, own, spares, q.budgetS())) != nil {
		return nil
	}
	var nodes []NodeID
	for _, p := range slices.Concat(own, spares) {
		nodes = append(nodes, pr.idx.nodes[p.slot].ID)
	}
	return nodes
}
