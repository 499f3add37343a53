package sched

import (
	"cmp"
	"slices"
)

// This file has what the replacer needs for jobs whose components change their size, and share spares.

// cutToSizes drops the shares that components have beyond Keep.Sizes, and returns the others with their gaps. It returns nil if
// they are not what the job asks for, so that it cannot restart in place.
func (r *replacer) cutToSizes(shares []Group, gaps, sizes []int) (left []Group, leftGaps []int) {
	isGap := make([]bool, len(shares))
	for _, i := range gaps {
		isGap[i] = true
	}
	isDropped := make([]bool, len(shares))
	for component, size := range sizes {
		if size == 0 {
			continue
		}
		needed := r.orderByNeed(shares, isGap, uint32(component))
		if len(needed) < size || !r.hasRequiredNodes(shares, needed[:size]) {
			return nil, nil
		}
		for _, i := range needed[size:] {
			isDropped[i] = true
		}
	}
	for i, share := range shares {
		if isDropped[i] {
			continue
		}
		if isGap[i] {
			leftGaps = append(leftGaps, len(left))
		}
		left = append(left, share)
	}
	return left, leftGaps
}

// orderByNeed returns the indexes of a component's shares in rank order, but lost ones last. Nodes that are arranged, for example
// in segments, stay in rank order, because a survivor cannot stand in for any other.
func (r *replacer) orderByNeed(shares []Group, isGap []bool, component uint32) (indexes []int) {
	for i := range shares {
		if shares[i].Component == component {
			indexes = append(indexes, i)
		}
	}
	if c := r.shape.of(component).constraints; c == nil || !c.arranges(r.ledger.now) {
		slices.SortStableFunc(indexes, func(a, b int) int { return cmp.Compare(boolInt(isGap[a]), boolInt(isGap[b])) })
	}
	return indexes
}

// hasRequiredNodes reports whether some shares of one component have all nodes of its node list.
func (r *replacer) hasRequiredNodes(shares []Group, indexes []int) bool {
	for _, name := range r.requestOf(&shares[indexes[0]]).Include {
		n := r.inventory.names[name]
		if n == nil || !slices.ContainsFunc(indexes, func(i int) bool { return shares[i].Nodes[0] == n.ID }) {
			return false
		}
	}
	return true
}

// largestShare returns the share that spares are like. Components are compared by what they ask for, because a share that was a
// spare may have more.
func (r *replacer) largestShare(shares []Group) Group {
	return slices.MaxFunc(shares, func(a, b Group) int {
		if a.Component == b.Component {
			return cmp.Compare(r.unitsOf(&a), r.unitsOf(&b))
		}
		s, t := r.shapeOfShare(&a), r.shapeOfShare(&b)
		x, y := s.share(r.unitsOf(&a)), t.share(r.unitsOf(&b))
		return cmp.Or(
			cmp.Compare(x.gpus, y.gpus), cmp.Compare(boolInt(s.whole), boolInt(t.whole)),
			cmp.Compare(x.cpus, y.cpus), cmp.Compare(x.memory, y.memory),
		)
	})
}

// suitsComponent reports whether a spare that is like the nodes of one component may serve another, if it is large enough.
func (r *replacer) suitsComponent(spare *Group, component uint32) bool {
	own, other, n := r.shape.of(spare.Component), r.shape.of(component), r.nodeOf(spare)
	hasDevices := len(other.gres)+len(other.gpuTypes) == 0 || slices.Equal(own.gres, other.gres) && slices.Equal(own.gpuTypes, other.gpuTypes)
	isAllowed := !slices.Contains(other.exclude, n.slot) && (own.whole || !other.whole)
	return hasDevices && isAllowed && r.ledger.idx.capacity(n.kind, other) > 0
}
