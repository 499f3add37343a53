package sched

import (
	"cmp"
	"slices"
)

// needKey is what a job asks of each node. Nodes only get fuller in a pass: what failed once fails again, and so does more of it.
type needKey struct {
	part                    *partition
	fixed, unit             amount
	maxUnits                uint32
	typ                     int
	whole, memoryAll, cores bool
	asks                    *asks
	in                      *window
}

// demand is what is known of all that ask the same of each node.
type demand struct {
	needKey
	idx *index
	// era is that of View.changed in which seen counts.
	era int
	// failed has what did not fit in the pass of that number.
	failed []failure
	pass   int
	// free has for each slot when the end of claims leaves room there: 0 if there is room now, never if it is too small. seen counts the changes
	// of View.changed that are in it.
	free []Time
	seen int
}

// never is the time at which a slot has room that is too small.
const never Time = -1

// failure is a number of nodes and units that did not fit for a job that ends at a time.
type failure struct {
	nodes, most, units uint32
	end                Time
}

// implies tells whether another asks for at least as much, on no more nodes, for at least as long.
func (f failure) implies(o failure) bool {
	return f.nodes <= o.nodes && f.units <= o.units && f.most >= o.most && f.end <= o.end
}

const (
	// failuresKept bounds what is remembered of one need.
	failuresKept = 16
	// demandsKept bounds the needs that are remembered, and profilesKept those of which it is known when each slot has room.
	demandsKept, profilesKept = 100_000, 128
	// changesKept is how many changes of slots are remembered, as a multiple of the number of slots.
	changesKept = 4
)

// demandOf returns what is known of what a shape asks of each node.
func (p *pass) demandOf(s *classShape) *demand {
	if n := s.demand; n != nil && n.idx == p.x && n.era == p.v.era && n.in == p.ask.in {
		return n
	}
	v := p.v
	key := needKey{part: s.part, fixed: s.fixed, unit: s.unit, maxUnits: s.maxUnits, typ: s.typ, whole: s.whole, memoryAll: s.memoryAll, cores: s.cores, asks: s.asks, in: p.ask.in}
	n := v.demands[key]
	if n == nil || n.idx != p.x || n.era != v.era {
		if v.demandsFor != p.x || len(v.demands) >= demandsKept {
			clear(v.demands)
			v.demandsFor, v.profiles = p.x, 0
		}
		n = &demand{needKey: key, idx: p.x, era: v.era}
		v.demands[key] = n
	}
	s.demand = n
	return n
}

// change notes that the room on a slot is another than before.
func (v *View) change(n *node) {
	if !n.touched {
		n.touched, v.touched = true, append(v.touched, n)
	}
	if v.stale {
		return
	}
	if len(v.changed) >= changesKept*len(v.idx.nodes) {
		v.changed, v.demandsFor = v.changed[:0], nil
		v.era++
	}
	v.changed = append(v.changed, int32(n.slot))
}

// profile returns demand.free as the view is now; nil if there are too many needs to know that.
func (p *pass) profile(s *classShape) []Time {
	if len(s.extra) > 0 {
		return nil
	}
	n := p.demandOf(s)
	if n.free == nil {
		if p.v.profiles >= profilesKept {
			return nil
		}
		p.v.profiles++
		n.free = make([]Time, len(p.x.nodes))
		for slot := range n.free {
			n.free[slot] = p.freeing(s, slot)
		}
	} else {
		for _, slot := range p.v.changed[n.seen:] {
			n.free[slot] = p.freeing(s, int(slot))
		}
	}
	n.seen = len(p.v.changed)
	return n.free
}

// freeing finds out when the end of claims leaves room on a slot.
func (p *pass) freeing(s *classShape, slot int) Time {
	n, st := p.x.nodes[slot], &p.x.base
	f := room{cpus: int(st.cpus[slot]), threads: n.Cores.Threads, gpus: int(st.gpus[s.typ][slot]), memory: st.memory[slot], idle: st.owners[slot] == 0, memoryWhole: st.used[slot] == 0}
	if s.capacity(f) > 0 {
		return 0
	}
	owners, used := int(st.owners[slot]), st.used[slot]
	for i := range n.holds {
		h := &n.holds[i]
		p.giveBack(n, s.typ, h, &f)
		used -= min(used, h.owned.memory)
		owners--
		if i+1 < len(n.holds) && n.holds[i+1].end == h.end {
			continue
		}
		if len(n.LentCPUs) > 0 {
			f.cpus = int(st.cpus[slot]) + n.leftBy(nil, func(o *hold) bool { return o.end <= h.end }).Count()
		}
		then := f
		then.cpus, then.memory, then.idle, then.memoryWhole = min(f.cpus, int(n.CPUs)), min(f.memory, n.MemoryMB), owners <= 0, used == 0
		if s.capacity(then) > 0 {
			return h.end
		}
	}
	return never
}

// candidate is a slot and a time before which it has no room.
type candidate struct {
	at Time
	// order tells which of those with the same time come first.
	order int64
	slot  int
}

// candidates is a heap: the first is the one that may have room first.
type candidates []candidate

func (h candidates) less(i, k int) bool {
	if h[i].at != h[k].at {
		return h[i].at < h[k].at
	}
	return h[i].order < h[k].order
}

func (h candidates) down(i int) {
	for {
		least := 2*i + 1
		if least >= len(h) {
			return
		}
		if least+1 < len(h) && h.less(least+1, least) {
			least++
		}
		if !h.less(least, i) {
			return
		}
		h[i], h[least] = h[least], h[i]
		i = least
	}
}

func (h *candidates) pop() candidate {
	old := *h
	first := old[0]
	old[0] = old[len(old)-1]
	*h = old[:len(old)-1]
	h.down(0)
	return first
}

func (h *candidates) push(c candidate) {
	*h = append(*h, c)
	for i := len(*h) - 1; i > 0 && h.less(i, (i-1)/2); i = (i - 1) / 2 {
		(*h)[i], (*h)[(i-1)/2] = (*h)[(i-1)/2], (*h)[i]
	}
}

// earliestEqual is earliest where every node is the same. What is free now stays for jobs that may start at once: of the nodes that have room by then the
// last to have it are taken, and the fullest of these. Where nobody knows when it is the emptiest, so that the choice stays while they drain.
func (p *pass) earliestEqual(s *classShape, eligible bitset) (Time, []pick) {
	start := p.now
	for _, slot := range s.include {
		at, ok := p.slotEarliest(s, slot, p.now)
		if !ok {
			return 0, nil
		}
		start = max(start, at)
	}
	all := candidates(p.v.work.candidatesAt[:0])
	free := p.profile(s)
	eligible.each(func(slot int) bool {
		at := never
		if free != nil {
			at = free[slot]
		} else {
			at = p.freeing(s, slot)
		}
		switch {
		case at == never || slices.Contains(s.include, slot):
			return true
		case at == 0:
			at = p.now
		case at <= p.now: // It should have ended.
			at = p.now + soon
		}
		all = append(all, p.candidate(slot, at))
		return true
	})
	p.v.work.candidatesAt = all
	for i := len(all)/2 - 1; i >= 0; i-- {
		all.down(i)
	}
	k := int(s.nodesMin) - len(s.include)
	ready := make([]candidate, 0, max(k, 0))
	for {
		for len(ready) < k {
			if len(all) == 0 {
				return 0, nil
			}
			c := all.pop()
			start = max(start, c.at)
			if c, ok := p.roomBy(s, c, start); !ok {
				continue
			} else if c.at > start {
				all.push(c)
			} else {
				ready = append(ready, c)
			}
		}
		if start == p.now { // It was tried: the nodes are silent, say.
			start = p.now + soon
		}
		// While others were looked for, the time of some may have passed: they are promised to somebody, or reserved.
		for i := 0; i < len(s.include); i++ {
			at, ok := p.slotEarliest(s, s.include[i], start)
			if !ok {
				return 0, nil
			}
			if at > start {
				start, i = at, -1
			}
		}
		stay := ready[:0]
		for _, c := range ready {
			if c, ok := p.roomBy(s, c, start); ok && c.at > start {
				all.push(c)
			} else if ok {
				stay = append(stay, c)
			}
		}
		if ready = stay; len(ready) < k {
			continue
		}
		for start != Never && len(all) > 0 && all[0].at <= start {
			if c, ok := p.roomBy(s, all.pop(), start); ok && c.at > start {
				all.push(c)
			} else if ok {
				ready = append(ready, c)
			}
		}
		if len(ready) > k {
			slices.SortFunc(ready, func(a, b candidate) int { return cmp.Or(cmp.Compare(b.at, a.at), cmp.Compare(a.order, b.order)) })
			ready = ready[:k]
		}
		picks := make([]pick, 0, s.nodesMin)
		for _, slot := range s.include {
			picks = append(picks, pick{slot: slot, units: s.units})
		}
		for _, c := range ready {
			picks = append(picks, pick{slot: c.slot, units: s.units})
		}
		return start, picks
	}
}

func (p *pass) candidate(slot int, at Time) candidate {
	order := int64(p.st.cpus[slot])<<32 - int64(slot)
	if at == Never {
		order = -order
	}
	return candidate{at, order, slot}
}

// roomBy finds out whether a candidate has room at a time, or before when it has none, considering what claims alone do not tell.
func (p *pass) roomBy(s *classShape, c candidate, start Time) (candidate, bool) {
	if p.x.windows == nil && len(p.booked[c.slot]) == 0 && len(p.later[c.slot]) == 0 && len(s.extra) == 0 {
		return c, true
	}
	// Most that are promised are so as a whole. They are looked at when the end of that promise comes into question.
	for _, b := range p.booked[c.slot] {
		if b.end > start && b.meets(p.endAt(start)) && s.least().gpus > 0 && b.noGPU.has(c.slot) && p.heeds(b.promise) {
			return p.candidate(c.slot, b.end), true
		}
	}
	at, ok := p.slotEarliest(s, c.slot, start)
	if !ok || at <= start {
		return c, ok
	}
	return p.candidate(c.slot, at), true
}
