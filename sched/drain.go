package sched

import (
	"slices"
)

// Within returns the nodes of a block, or below a switch.
func (v *View) Within(area string) []NodeID {
	var all []NodeID
	for id, n := range v.nodes {
		if n.Block == area || slices.Contains(n.Switches, area) {
			all = append(all, id)
		}
	}
	slices.Sort(all)
	return all
}

// TakeOut keeps work off nodes from a time on: what would run longer does not begin there.
func (v *View) TakeOut(now, from Time, nodes []NodeID) {
	if from > now {
		v.SetWindows(append(slices.Clone(v.windows), Window{Name: "drain", Maintenance: true, Spans: []Span{{from, Never}}, Nodes: nodes}))
		return
	}
	for _, id := range nodes {
		if n := v.nodes[id]; n != nil && n.State == NodeUp {
			out := n.Node
			out.State = NodeDrained
			v.SetNode(out)
		}
	}
}

// End gives back what a job's claim has, as if the job had ended.
func (v *View) End(id JobID) {
	c := v.claims[id]
	if c == nil {
		return
	}
	for _, g := range c.Groups {
		for _, id := range g.Nodes {
			n := v.nodes[id]
			if n == nil {
				continue
			}
			free := n.Node
			free.UsedCPUs, free.UsedGPUs = n.UsedCPUs.without(n.cpusOwnedOnlyBy(nil, func(h *allocation) bool { return h.job == c.Job })), n.UsedGPUs.without(g.GPUs)
			free.UsedMemoryMB -= min(n.UsedMemoryMB, g.MemoryMB)
			free.UsedGres = minusUnits(n.UsedGres, g.Gres)
			free.Owners = max(n.Owners-1, 0)
			v.SetNode(free)
		}
	}
	v.RemoveClaim(id)
}

// minusUnits takes units out; both are in the order of names.
func minusUnits(shares, less []GresShare) []GresShare {
	var left []GresShare
	for _, s := range shares {
		if s.Units = s.Units.without(unitsIn(less, s.Name)); s.Units.Count() > 0 {
			left = append(left, s)
		}
	}
	return left
}

// EndBy ends a job at a time, if it would run longer.
func (v *View) EndBy(id JobID, at Time) {
	if c := v.claims[id]; c != nil && c.End > at {
		sooner := *c
		sooner.End = at
		v.SetClaim(sooner)
	}
}

// PutOff lets a job end later than its claim says.
func (v *View) PutOff(id JobID, until Time) {
	if c := v.claims[id]; c != nil && c.End < until {
		later := *c
		later.End = until
		v.SetClaim(later)
	}
}

// Emptying tells how long GPUs of nodes would be idle if no new work began there and jobs ended at their limits, in GPU-seconds, and when the last job
// there would have ended. Without such a time, which is Never then, nobody can say.
func (v *View) Emptying(now Time, nodes []NodeID) (idleGPUSeconds uint64, free Time) {
	free = now
	for _, id := range nodes {
		if n := v.nodes[id]; n != nil {
			for i := range n.allocations {
				free = max(free, n.allocations[i].end)
			}
			if n.Owners > len(n.allocations) {
				free = Never // Something there has ended and is not accounted for.
			}
		}
	}
	if free == Never {
		return 0, free
	}
	for _, id := range nodes {
		n := v.nodes[id]
		if n == nil || n.State != NodeUp || n.Power.State != PowerUp {
			continue
		}
		idle := n.all.Count() * int(free-now)
		for i := range n.allocations {
			idle -= n.allocations[i].gpus.Count() * int(max(n.allocations[i].end, now)-now)
		}
		idleGPUSeconds += uint64(idle) / 1000
	}
	return idleGPUSeconds, free
}
