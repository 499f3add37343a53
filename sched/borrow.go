package sched

import "slices"

// loans bounds the jobs for which CPUs to borrow are looked for in a pass.
const loans = 16

// leftBy returns the usable CPUs of a node that some of its claims have, and none of the others. later are claims of this pass.
func (n *node) leftBy(later []hold, some func(*hold) bool) Mask {
	left, kept := Mask(nil), n.UnusableCPUs
	for _, list := range [2][]hold{n.holds, later} {
		for i := range list {
			if h := &list[i]; some(h) {
				left = left.with(h.cpus)
			} else {
				kept = kept.with(h.cpus)
			}
		}
	}
	return left.without(kept)
}

// slotsOf yields the slots of a claim's nodes.
func (p *pass) slotsOf(c *Claim) func(func(int) bool) {
	return func(yield func(int) bool) {
		for _, g := range c.Groups {
			for _, id := range g.Nodes {
				if n := p.v.nodes[id]; n != nil && !yield(n.slot) {
					return
				}
			}
		}
	}
}

// mayLend returns the claims that may be suspended for the present job at a time. Each ends later by as long as that lasts, on all of its nodes: this must
// delay no promise to a job before it.
func (p *pass) mayLend(j *job, at Time) (may []yielder) {
	delays := func(y yielder) bool {
		end := p.endAt(max(y.End, p.now))
		for slot := range p.slotsOf(y.Claim) {
			if slices.ContainsFunc(p.booked[slot], func(b booking) bool { return b.job != j.ID && b.meets(end) && p.heeds(b.promise) }) {
				return true
			}
		}
		return false
	}
	for _, y := range p.yielders() {
		if !y.Yields.Suspends {
			break // They come first.
		}
		if y.yieldsTo(j, p.ask.in, at) && !delays(y) {
			may = append(may, y)
		}
	}
	return may
}

// borrow starts a job that does not fit on the CPUs of claims that are suspended for it, as few as will do.
func (p *pass) borrow(c *class, j *job, shapes []classShape, end Time) bool {
	own := p.ask.own
	if p.limits.Policy != Promises || c.unlent == p.v.round+1 && !p.ask.firm && !p.due(own) {
		return false
	}
	if all := p.yielders(); len(all) == 0 || !all[0].Yields.Suspends {
		return false
	}
	if p.loans++; p.loans > loans {
		p.stale = p.stale || c.unlent == 0 // It never had its turn, and nothing need change until it has.
		return false
	}
	if p.ask.own = nil; own != nil { // It heeds only those before it.
		p.drop(own)
	}
	p.ask.passing = j
	defer func() { p.ask.passing = nil }()
	for i := range shapes {
		s := &shapes[i]
		if s.never.Code != None || s.over || s.part.closed || p.within(c, s).Code != None {
			continue
		}
		for _, in := range p.berthsFor(c, own) {
			p.inWindow(in)
			may := p.mayLend(j, p.now)
			if len(may) == 0 {
				continue
			}
			if lenders, _ := p.victims(s.inAll(), p.now, may); len(lenders) > 0 && p.placeOn(lenders, c, j, s, end) {
				p.keepRest(own)
				return true
			}
		}
	}
	if p.ask.own = own; own != nil {
		p.book(own)
	}
	c.unlent = p.v.round + 1
	return false
}

// placeOn tries to place a job as if the CPUs of some claims were free, and notes of which it got any.
func (p *pass) placeOn(lenders []yielder, c *class, j *job, s *classShape, end Time) bool {
	lends, st := jobsOf(lenders), p.st
	change := func(owners int32, mask func(taken, theirs Mask) Mask) {
		for _, y := range lenders {
			for slot := range p.slotsOf(y.Claim) {
				n := p.x.nodes[slot]
				st.cpuMasks[slot] = mask(st.cpuMasks[slot], n.leftBy(p.later[slot], func(h *hold) bool { return lends[h.job] }))
				st.cpus[slot] = int32(int(n.CPUs) - st.cpuMasks[slot].Count())
				st.owners[slot] += owners
				st.mark(slot)
			}
		}
	}
	change(-1, Mask.without)
	placed, _ := p.try(c, j, s, p.search(s, end), end)
	change(+1, Mask.with)
	if !placed {
		return false
	}
	p.borrowed = true
	d := &p.dec.Placements[len(p.dec.Placements)-1]
	for _, g := range slices.Concat(d.Groups, d.Spares) {
		for _, id := range g.Nodes {
			for _, h := range p.v.nodes[id].holds {
				if lends[h.job] && h.cpus.Overlaps(g.CPUs) {
					d.Suspends, lends[h.job] = append(d.Suspends, h.job), false
				}
			}
		}
	}
	return true
}
