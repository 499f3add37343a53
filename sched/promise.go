package sched

import (
	"cmp"
	"slices"
	"sort"
)

// promise is nodes that a job will have from a time on, as far as running jobs' limits tell. View keeps promises between passes: they stay
// as they are, unless something gets worse, or better for the first of a partition.
type promise struct {
	job       JobID
	class     *class
	partition string
	// window is the reservation in which it runs; empty if none. lends tells that this one does.
	window string
	lends  bool
	// start is Never if a job without a time limit stands in the way. end follows from it and the time limit.
	start, end Time
	// nodes are none where only a job without a time limit stands in the way of one that is not the first of its partition: then nothing is kept for it.
	nodes []*node
	ids   []NodeID // of the nodes, once somebody asked
	needs []amount
	whole bool
	// round in which it was last looked for; see View.round.
	round int
	// firm: others make way for the job. Nobody gets its nodes, whatever his place.
	firm bool
	// use is what the job counts against its quotas. more is for how many further elements of its array it has nodes, one after the other.
	use  Use
	more int
	// without are claims that will have to make way for it, and are told when it is due; grace is the time that they have then. Nil if there are none.
	without map[JobID]bool
	grace   Time
	// seen: the job had its turn since a pass began at the front of the order.
	seen bool
	// place of the job in the order, as the present pass sees it; was is how many promises were before this one in the order of the last.
	place position
	was   int
	// slots has the nodes in the index for which it was made; noGPU and noCPU those on which nothing is left besides it.
	idx                 *index
	slots, noGPU, noCPU bitset
}

// booking is what a promise takes of a slot.
type booking struct {
	*promise
	need amount
}

// all returns its nodes, which must not be changed.
func (r *promise) all() []NodeID {
	if r.ids == nil {
		for _, n := range r.nodes {
			r.ids = append(r.ids, n.ID)
		}
	}
	return r.ids
}

func (r *promise) public() Reservation {
	return Reservation{Job: r.job, Partition: r.partition, Start: r.start + r.grace, Nodes: slices.Clip(r.all()[:len(r.nodes)/(1+r.more)])}
}

// meets tells whether a job that ends at the given time may still be there when it begins.
func (r *promise) meets(end Time) bool { return end == Never || end > r.start }

// asker is the job for which a pass looks for nodes.
type asker struct {
	place position
	// own is its promise. A job that has one leaves all others alone; one that has none heeds only those of jobs before it.
	own *promise
	// limitS is its time limit.
	limitS uint32
	// in is the reservation in which it is to run; nil if none.
	in *window
	// firm: others make way for it. It heeds only those for whom that is done, too.
	firm bool
	// keeps: it has lost nodes and keeps the others. Spares of its reservation are for it.
	keeps bool
	// passing is the job while it tries to get nodes before those who would have to make way for it as soon as they had begun; else nil.
	passing *job
}

// passes tells whether the job of a promise will make way for another one that runs in the present reservation.
func (p *pass) passes(j *job, r *promise) bool {
	if in := p.ask.in; r.lends || in != nil && in.Lend {
		if in == nil || in.Name != r.window {
			return !r.lends
		}
	}
	return r.class.kind != "" && slices.Contains(j.Preempts, r.class.kind)
}

// heeds tells whether the present job must leave a promise alone. One without a time, of a job behind it, may be waiting for the end of just this job.
func (p *pass) heeds(r *promise) bool {
	switch {
	case r == p.ask.own:
		return false
	case r.firm, p.ask.firm, p.ask.passing != nil && p.passes(p.ask.passing, r):
		return r.firm
	}
	return p.ask.own != nil && r.start != Never || r.place.compare(p.ask.place) < 0
}

// load takes the promises of the passes before that can be kept still.
func (p *pass) load() {
	v := p.v
	old := v.promises
	v.promises = nil
	if len(v.work.booked) != len(p.x.nodes) {
		v.work.booked = make([][]booking, len(p.x.nodes))
	}
	p.booked = v.work.booked
	for slot := range p.booked {
		p.booked[slot] = p.booked[slot][:0]
	}
	if p.limits.Policy != Promises {
		v.better = false
		return
	}
	waiting := old[:0]
	for i, r := range old {
		j := v.jobs[r.job]
		if j == nil || j.Keep != nil || j.class == nil || j.class.key != r.class.key || j.wake != 0 && j.wake != j.deferred {
			v.better = true
			continue
		}
		r.class, r.place, r.was = j.class, j.placeOf(), i
		if n := len(waiting); n > 0 && waiting[n-1].job == r.job { // Elements move up when others have started.
			if r.place.element = waiting[n-1].place.element + 1 + uint32(waiting[n-1].more); r.place.element >= j.Elements {
				v.better = true
				continue
			}
		}
		waiting = append(waiting, r)
	}
	slices.SortFunc(waiting, func(a, b *promise) int { return a.place.compare(b.place) })
	waiting = v.overtaking(waiting)
	for _, r := range waiting {
		j := v.jobs[r.job]
		p.ask = asker{place: r.place, limitS: j.TimeLimitS, firm: r.firm}
		if r.window != "" {
			i := slices.IndexFunc(p.x.windows, func(w *window) bool { return w.Name == r.window })
			if i < 0 {
				v.better = true
				continue
			}
			p.inWindow(p.x.windows[i])
		}
		if !p.stands(r, j) {
			v.better = true // What it had is free for others.
			continue
		}
		p.book(r)
	}
	p.keepWay()
	if v.better && v.settled {
		v.round++
		v.better, v.settled = false, false
	}
}

// overtaking takes out the promises of jobs that are now before others that were before them: without one they may take what those were promised.
func (v *View) overtaking(ordered []*promise) []*promise {
	least := int(^uint(0) >> 1)
	for i, r := range slices.Backward(ordered) {
		if r.was > least && !r.firm {
			ordered[i] = nil
			v.better = true
		}
		least = min(least, r.was)
	}
	return slices.DeleteFunc(ordered, func(r *promise) bool { return r == nil })
}

// promise returns what a job that does not fit is promised, nil if nothing. The first of a partition comes before all bounds.
func (p *pass) promise(j *job, shapes []classShape, first bool) *promise {
	own := p.ask.own
	if own != nil && own.firm {
		own.seen = true
		if first {
			p.firsts++
		}
		return own
	}
	most := p.limits.Reservations
	if n := len(p.v.promises); !first && own == nil && n >= most+p.firsts+p.furthers && p.v.promises[n-1].place.compare(p.ask.place) < 0 {
		return nil // Most jobs are behind all who have one.
	}
	n, _ := slices.BinarySearchFunc(p.v.promises, p.ask.place, func(r *promise, at position) int { return r.place.compare(at) })
	if first {
		p.firsts++
		n = p.firsts - 1
	} else {
		most += p.firsts + p.furthers
	}
	if p.limits.Policy == FIFO || !first && p.limits.Policy == EASY || n >= most {
		if own != nil {
			p.drop(own)
		}
		return nil
	}
	if own != nil && own.start == Never && first != (len(own.nodes) > 0) {
		p.drop(own)
		own, p.ask.own = nil, nil
	}
	if own != nil {
		own.seen = true
		if !p.looksAgain(own, first) {
			return own
		}
	}
	var best *promise
	for i := range shapes {
		s := &shapes[i]
		if s.never.Code != None || s.over || s.part.closed || first && s.part.head != 0 {
			continue
		}
		for _, in := range p.v.berthsOf(j.class) {
			p.inWindow(in)
			if r := p.reserve(j, s); r != nil && (best == nil || r.start < best.start) {
				best = r
			}
		}
	}
	switch {
	case own != nil && (best == nil || best.start >= own.start):
		return own
	case best == nil && first && !slices.ContainsFunc(p.x.windows, func(w *window) bool { return p.endAt(p.now)-p.now > w.gap }):
		return nil // Nobody passes it, unless it may be too long for the time between reservations.
	case best == nil, best.start == Never && !first:
		// Nodes are kept for it only when it is the first: else whoever has no time limit would stop all that have none.
		best = &promise{job: j.ID, class: j.class, place: p.ask.place, start: Never, end: Never, round: p.v.round}
	}
	if own != nil {
		p.drop(own)
		p.ask.own = nil
	}
	p.enter(best)
	return best
}

// looksAgain tells whether an earlier time is looked for in place of a promise, and counts that. The first of a partition gains by every early end. For the
// others a time is kept as it is: they start as soon as they fit, and until then short jobs fill what is free before them. If all followed every early end there
// would be no such room: see docs/simulator.md for what that costs.
func (p *pass) looksAgain(own *promise, first bool) bool {
	switch {
	case first && own.start > p.now+soon && (own.round != p.v.round || p.v.better):
	case own.start != Never || own.round == p.v.round:
		return false
	case p.refreshed >= p.limits.Refreshes:
		p.stale = true
		return false
	default:
		p.refreshed++
	}
	own.round = p.v.round
	return true
}

// enter books a new promise, and drops those of jobs behind for which there is no room any more.
func (p *pass) enter(r *promise) {
	r.seen = true
	p.book(r)
	for _, n := range r.nodes {
		p.displace(n.slot)
	}
}

// settle ends the pass for promises.
func (p *pass) settle() {
	v := p.v
	ended := v.resume == (position{}) && len(p.dec.Placements) < p.limits.Placements
	for _, r := range slices.Clone(v.promises) {
		if ended && !r.seen && v.jobs[r.job].wake == 0 {
			p.drop(r)
			continue
		}
		r.seen = r.seen && !ended
		if len(r.nodes) > 0 {
			told, n := r.public(), len(p.dec.Reservations)
			told.Further = n > 0 && p.dec.Reservations[n-1].Job == r.job
			p.dec.Reservations = append(p.dec.Reservations, told)
		}
	}
	v.settled = !p.stale
	p.dec.Settled = v.settled && !v.better
	for _, n := range v.touched {
		n.touched = false
	}
	v.touched = v.touched[:0]
}

// stands tells whether a promise can be kept. One that is due moves with the time until its nodes are free.
func (p *pass) stands(r *promise, j *job) bool {
	defer func() { p.gone = nil }()
	if p.gone = r.without; r.firm { // Others are suspended for it when those who were told have left.
		p.gone = jobsOf(p.mayLend(j, p.now))
		for id, m := range p.v.making {
			p.gone[id] = m.way == j.ID
		}
	}
	if r.start <= p.now {
		for _, r.start = range []Time{p.now, p.now + soon} {
			if r.end = endOf(r.start, j.TimeLimitS); p.holds(r, j, true) {
				return true
			}
		}
		return false
	}
	return p.holds(r, j, r.idx != p.x)
}

// holds tells whether the nodes of a promise have room for it; all looks at more than those that changed.
func (p *pass) holds(r *promise, j *job, all bool) bool {
	shapes := p.v.shapesOf(r.class, j)
	i := slices.IndexFunc(shapes, func(s classShape) bool {
		return s.never.Code == None && (len(r.nodes) == 0 || s.part.Name == r.partition)
	})
	if i < 0 {
		return false
	}
	if !all && !slices.ContainsFunc(r.nodes, func(n *node) bool { return n.touched }) {
		return true
	}
	s := shapes[i].inAll()
	own := newBitset(len(p.x.nodes))
	for _, n := range r.nodes {
		if p.v.nodes[n.ID] != n || !p.x.up.has(n.slot) || !s.part.slots.has(n.slot) {
			return false
		}
		own.set(n.slot)
	}
	if r.start == Never {
		return true // Another job with a time limit may have come to promise more: that is an improvement.
	}
	if all || s.units > 1 || s.parts != nil {
		return p.picksAt(s, own, r.start) != nil
	}
	for _, n := range r.nodes {
		if n.touched && p.capacityAt(n.slot, s, r.start) == 0 {
			return false
		}
	}
	return true
}

// book enters a promise.
func (p *pass) book(r *promise) {
	if r.idx != p.x {
		r.idx, r.slots, r.noGPU, r.noCPU = p.x, newBitset(len(p.x.nodes)), newBitset(len(p.x.nodes)), newBitset(len(p.x.nodes))
		for i, n := range r.nodes {
			r.slots.set(n.slot)
			k := &p.x.kinds[n.usable]
			r.noGPU.put(n.slot, r.whole || int(r.needs[i].gpus) >= k.gpus[0])
			r.noCPU.put(n.slot, r.whole || int(r.needs[i].cpus) >= k.cpus)
		}
	}
	for i, n := range r.nodes {
		p.booked[n.slot] = append(p.booked[n.slot], booking{r, r.needs[i]})
	}
	at, _ := slices.BinarySearchFunc(p.v.promises, r, func(a, b *promise) int { return a.place.compare(b.place) })
	p.v.promises = slices.Insert(p.v.promises, at, r)
	p.v.hold(r, true)
	if p.shaded {
		p.overshadow(r)
	}
}

// drop takes a promise out.
func (p *pass) drop(r *promise) {
	for _, n := range r.nodes {
		p.booked[n.slot] = slices.DeleteFunc(p.booked[n.slot], func(b booking) bool { return b.promise == r })
	}
	p.v.promises = slices.DeleteFunc(p.v.promises, func(o *promise) bool { return o == r })
	p.v.hold(r, false)
	p.shaded = false
}

// promiseOf returns the promise of a job; nil if it has none.
func (p *pass) promiseOf(place position) *promise {
	if n := len(p.v.promises); n == 0 || p.v.promises[n-1].place.compare(place) < 0 {
		return nil
	}
	i, found := slices.BinarySearchFunc(p.v.promises, place, func(r *promise, at position) int { return r.place.compare(at) })
	if !found {
		return nil
	}
	return p.v.promises[i]
}

// displace drops promises that a slot has no room for any more: those of jobs behind the one that got something there.
func (p *pass) displace(slot int) {
	for i := 0; i < len(p.booked[slot]); i++ {
		b := p.booked[slot][i]
		if b.promise == p.ask.own || b.place == p.ask.place || p.heeds(b.promise) || b.start == Never {
			continue
		}
		was := p.ask
		p.ask = asker{place: b.place, limitS: p.v.jobs[b.job].TimeLimitS}
		f := p.roomFor(slot, 0, b.start)
		p.ask = was
		if f.cpus < int(b.need.cpus) || f.gpus < int(b.need.gpus) || f.memory < b.need.memory || b.whole && !f.idle {
			p.drop(b.promise)
			if i--; b.without != nil {
				b.class.spared = 0
			}
		}
	}
}

// bar takes the slots out of which promises leave nothing to one that needs so much.
func (p *pass) bar(out bitset, least amount) {
	bars := p.noCPU
	if least.gpus > 0 {
		bars = p.noGPU
	}
	for w, word := range bars {
		out[w] &^= word
	}
	for w, word := range p.barred {
		out[w] &^= word
	}
}

// shadow is the nodes of all promises that begin before a time.
type shadow struct {
	until               Time
	slots, noGPU, noCPU bitset
}

// blockedFor returns the slots where a promise may begin before the end, or nil if there are none, and bars those of which nothing is left.
func (p *pass) blockedFor(end Time) bitset {
	p.noGPU, p.noCPU = nil, nil
	p.barred = p.closedNow()
	if len(p.v.promises) == 0 {
		return nil
	}
	if p.ask.own != nil || p.ask.firm || p.ask.passing != nil || p.v.promises[len(p.v.promises)-1].place.compare(p.ask.place) >= 0 {
		return p.x.takes // It does not heed all: each slot is asked.
	}
	if !p.shaded {
		p.shadows()
	}
	i, _ := slices.BinarySearchFunc(p.v.work.shade, end, func(s shadow, end Time) int {
		if end == Never || end > s.until {
			return -1
		}
		return 1
	})
	if i == 0 {
		return nil
	}
	s := &p.v.work.shade[i-1]
	p.noGPU, p.noCPU = s.noGPU, s.noCPU
	return s.slots
}

// shadows sums the promises up, by their begin.
func (p *pass) shadows() {
	p.v.work.shade, p.shaded = p.v.work.shade[:0], true
	for _, r := range slices.SortedFunc(slices.Values(p.v.promises), func(a, b *promise) int { return cmp.Compare(a.start, b.start) }) {
		p.overshadow(r)
	}
}

// overshadow adds a promise to the sums.
func (p *pass) overshadow(r *promise) {
	if len(r.nodes) == 0 {
		return
	}
	all := slices.Grow(p.v.work.shade, 1)
	at := sort.Search(len(all), func(i int) bool { return all[i].until > r.start })
	old, last := all[:len(all)+1][len(all)], shadow{0, r.slots, r.noGPU, r.noCPU} // The memory of one that was given up is used again.
	if at > 0 {
		last = all[at-1]
	}
	all = slices.Insert(all, at, shadow{r.start, append(old.slots[:0], last.slots...), append(old.noGPU[:0], last.noGPU...), append(old.noCPU[:0], last.noCPU...)})
	for w, word := range r.slots {
		for i := at; word != 0 && i < len(all); i++ {
			s := &all[i]
			s.slots[w] |= word
			s.noGPU[w] |= r.noGPU[w]
			s.noCPU[w] |= r.noCPU[w]
		}
	}
	p.v.work.shade = all
}

// eligible returns the slots of some that may be part of a shape; false if one that must be is not among them.
func (p *pass) eligible(s *classShape, of bitset) (bitset, bool) {
	eligible := both(s.part.slots, of)
	for _, slot := range s.exclude {
		eligible.clear(slot)
	}
	return eligible, !slices.ContainsFunc(s.include, func(slot int) bool { return !eligible.has(slot) })
}

// reserve finds the earliest time at which a job fits, as running jobs' limits and the promises that it heeds tell. It returns nil if there is none.
func (p *pass) reserve(j *job, s *classShape) *promise {
	s = s.inAll()
	eligible, ok := p.eligible(s, p.lessSpares(p.x.up))
	if !ok {
		return nil
	}
	start, picks := p.earliestOf(s, eligible)
	if own := p.ask.own; own != nil && picks != nil && len(j.Draws) > 0 { // It would lose a promise that comes before its quotas have room.
		if at, _ := p.opening(p.v.drawsIn(j.class, s.part.Name), &own.use, start); at > start {
			start, picks = at, p.picksAt(s, eligible, at)
		}
	}
	if picks == nil {
		return nil
	}
	return p.promiseWith(j, s, start, picks)
}

// promiseWith promises chosen nodes from a time on.
func (p *pass) promiseWith(j *job, s *classShape, start Time, picks []pick) *promise {
	picks = slices.Clone(picks)
	caps := s.ranked(picks)
	r := &promise{job: j.ID, class: j.class, place: p.ask.place, partition: s.part.Name, start: start, end: Never, whole: s.whole, round: p.v.round}
	if p.ask.in != nil {
		r.window, r.lends = p.ask.in.Name, p.ask.in.Lend
	}
	if start != Never {
		r.end = endOf(start, j.TimeLimitS)
	}
	if r.firm = p.ask.firm && j.Keep == nil || p.ask.passing != nil; r.firm || len(j.Draws) > 0 {
		r.use = p.useOf(s, picks, nil, j.TimeLimitS)
	}
	for i, c := range picks {
		n := p.x.nodes[c.slot]
		of := s.of(c.component)
		need := of.share(caps[i])
		if of.uneven != nil {
			need = of.fixed // So much is looked for when it begins.
		}
		if of.memoryAll {
			need.memory = n.MemoryMB
		}
		r.nodes, r.needs = append(r.nodes, n), append(r.needs, of.on(n, need))
	}
	return r
}
