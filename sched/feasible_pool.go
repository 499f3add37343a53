package sched

import (
	"fmt"
	"slices"
	"strings"
)

// possibleWithinPools corrects the verdict of possibleOnAllNodes for what only pools do: they have fewer machines than
// names, and they back off.
func (inv *inventory) possibleWithinPools(s *classShape, verdict Reason) Reason {
	x := inv.idx
	if verdict.Code == None {
		requestable := func(p *nodePool) (bitset, int) { return p.requestable, p.headroom() }
		slots, limited := x.cutToMaximum(s, x.up, requestable)
		if limited == nil || inv.enoughAmong(s, slots, true) {
			return verdict
		}
		verdict = Reason{NodeNotAvail, fmt.Sprintf("needs %s in partition %s; %s, and the job cannot use enough of those that exist%s",
			need(s), s.part.Name, limited.describeMaximum(), inv.absent(s, true))}
	}
	names := func(p *nodePool) (bitset, int) { return p.slots, p.limit() }
	if slots, limited := x.cutToMaximum(s, s.slots(), names); limited != nil && !inv.enoughAmong(s, slots, false) {
		return Reason{BadConstraints, fmt.Sprintf("needs %s in partition %s; %s", need(s), s.part.Name, limited.describeMaximum())}
	}
	return inv.blameBackOff(s, verdict)
}

// cutToMaximum returns a set of slots in which each pool has only so many of some of its nodes: those that suit the
// shape, the required ones first. It also returns a pool that lost suitable nodes; nil if none did.
func (x *index) cutToMaximum(s *classShape, all bitset, bound func(*nodePool) (bitset, int)) (slots bitset, limited *nodePool) {
	slots = slices.Clone(all)
	for _, p := range x.nodePools {
		nodes, most := bound(p)
		if most >= int(s.nodesMax) || most >= nodes.count() {
			continue
		}
		slots.subtract(nodes)
		keep := func(slot int) bool {
			if !nodes.has(slot) || slots.has(slot) || !x.mayUse(s, slot) {
				return true
			}
			if most == 0 {
				limited = p
				return false
			}
			slots.set(slot)
			most--
			return true
		}
		for _, slot := range s.requiredSlots() {
			keep(slot)
		}
		both(nodes, s.slots()).each(keep)
	}
	return slots, limited
}

// enoughAmong reports whether the empty nodes of a set hold a shape. With usable, only nodes in service count, and only
// their usable devices.
func (inv *inventory) enoughAmong(s *classShape, slots bitset, usable bool) bool {
	slots = both(slots, s.slots())
	if s.constraints != nil {
		narrow := *s
		narrow.part = &partition{slots: slots}
		return inv.enoughAsked(&narrow, usable)
	}
	for _, slot := range s.exclude {
		slots.clear(slot)
	}
	return slots.hasAll(s.include) && inv.enough(s, inv.idx.byKind(slots, usable), usable)
}

// blameBackOff returns the reason PoolUnavailable if a shape would fit with the nodes of pools that are failing, and
// otherwise the verdict.
func (inv *inventory) blameBackOff(s *classShape, verdict Reason) Reason {
	x := inv.idx
	failed := x.poolBackingOff(s)
	if failed == nil {
		return verdict
	}
	slots := slices.Clone(x.up)
	for _, p := range x.nodePools {
		if !p.isFailing() {
			continue
		}
		p.slots.each(func(slot int) bool {
			slots.put(slot, x.nodes[slot].State == NodeUp)
			return true
		})
	}
	if !inv.enoughAmong(s, slots, false) {
		return verdict
	}
	return Reason{PoolUnavailable, fmt.Sprintf("needs %s in partition %s; %s", need(s), s.part.Name, failed.describeFailure())}
}

// poolBackingOff returns a pool that is failing and could otherwise add a node for a shape; nil if there is none.
func (x *index) poolBackingOff(s *classShape) *nodePool {
	for _, p := range x.nodePools {
		if p.isFailing() && x.hasUnpoweredNodeFor(s, p) {
			return p
		}
	}
	return nil
}

// isUnpowered reports whether a node is in service, and needs a new request before it takes work.
func (n *node) isUnpowered() bool {
	return n.State == NodeUp && (n.Power.State == PowerDown || n.Power.State == PowerStopping)
}

// awaitsRetry reports whether a failed request keeps a node in service from being requested.
func (n *node) awaitsRetry() bool {
	return n.pool != nil && n.isUnpowered() && n.pool.isFailing() && (n.pool.backsOff || n.pool.failed.has(n.slot))
}

// hasUnpoweredNodeFor reports whether a shape could use a node of a pool that is powered down or stopping.
func (x *index) hasUnpoweredNodeFor(s *classShape, p *nodePool) (found bool) {
	slots := both(p.slots, s.slots())
	slots.subtract(x.takes)
	slots.each(func(slot int) bool {
		found = x.nodes[slot].isUnpowered() && x.mayUse(s, slot)
		return !found
	})
	return found
}

// describePools says, to follow on a message, which pools add no node for a blocked job, and why.
func (x *index) describePools(s *classShape) string {
	var b strings.Builder
	for _, p := range x.nodePools {
		switch {
		case !x.hasUnpoweredNodeFor(s, p):
		case p.isFailing():
			b.WriteString("; " + p.describeFailure())
		case p.hasFewerMachinesThanNames():
			b.WriteString("; " + p.describeMaximum())
		}
	}
	return b.String()
}

// describePower says why a node of a pool is not up, and since when.
func (n *node) describePower() string {
	words := map[PowerState]string{PowerStarting: "starting", PowerDown: "powered down", PowerStopping: "powering down"}[n.Power.State]
	if n.Power.Since == 0 {
		return words
	}
	return words + " since " + n.Power.Since.Stamp()
}

// lastPoweredDown returns the node of a pool that was powered down last; nil if none is powered down.
func (x *index) lastPoweredDown(p *nodePool) (last *node) {
	p.slots.each(func(slot int) bool {
		if n := x.nodes[slot]; n.Power.State == PowerDown && (last == nil || n.Power.Since > last.Power.Since) {
			last = n
		}
		return true
	})
	return last
}
