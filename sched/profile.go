package sched

import (
	"cmp"
	"slices"
	"sort"
)

// soon is how long a claim that should have ended is taken to last still, in milliseconds.
const soon Time = 1000

// until is when a claim is expected to be gone.
func (p *pass) until(h *hold) Time {
	if p.gone != nil && p.gone[h.job] && !h.lends || p.leaving != nil && p.leaving[h.job] {
		return p.now
	}
	if h.end > p.now {
		return h.end
	}
	return p.now + soon
}

// endAt is when the present job ends if it begins then.
func (p *pass) endAt(start Time) Time {
	if start == Never {
		return Never
	}
	return endOf(start, p.ask.limitS)
}

// cut leaves no more than another room has.
func (f *room) cut(o room) {
	f.cpus, f.gpus, f.memory = min(f.cpus, o.cpus), min(f.gpus, o.gpus), min(f.memory, o.memory)
	f.idle, f.memoryWhole = f.idle && o.idle, f.memoryWhole && o.memoryWhole
}

// give takes what a promise needs of a room.
func (f *room) give(n *node, b *booking) {
	f.cpus, f.memory = max(f.cpus-int(b.need.cpus), 0), f.memory-min(f.memory, b.need.memory)
	f.idle, f.memoryWhole = false, f.memoryWhole && b.need.memory == 0
	if b.whole {
		f.cpus = 0
	}
	if f.gpus = max(f.gpus-int(b.need.gpus), 0); b.whole || len(n.byType) > 1 { // Which type is left of several is not kept: then none counts as left.
		f.gpus = 0
	}
}

// limit cuts a slot's room now to what promises leave to a job that ends at a time.
func (p *pass) limit(slot, typ int, f *room, end Time) {
	for i := range p.booked[slot] {
		b := &p.booked[slot][i]
		if !b.meets(end) || !p.heeds(b.promise) {
			continue
		}
		f.cut(p.roomBeside(slot, typ, b))
	}
}

// roomBeside is what is left of a slot when a promise begins.
func (p *pass) roomBeside(slot, typ int, b *booking) room {
	at := max(b.start, p.now)
	f := p.roomAt(slot, typ, at)
	if at == Never {
		f.give(p.x.nodes[slot], b)
	}
	return f
}

// roomAt is what a slot has free at a time if every job runs to its limit, promises are kept, and nothing else starts. At the end of all time promises
// do not count.
func (p *pass) roomAt(slot, typ int, at Time) room {
	n := p.x.nodes[slot]
	f := room{cpus: int(p.st.cpus[slot]), threads: n.Cores.Threads, gpus: int(p.st.gpus[typ][slot]), memory: p.st.memory[slot]}
	owners, used := int(p.st.owners[slot]), p.st.used[slot]
	lent := len(n.LentCPUs) > 0 || p.borrowed
	for _, list := range [2][]hold{n.holds, p.later[slot]} {
		for i := range list {
			h := &list[i]
			if p.until(h) > at {
				if h.lends && p.gone[h.job] {
					lent = true
					owners--
				}
				continue
			}
			p.giveBack(n, typ, h, &f)
			used -= min(used, h.owned.memory)
			owners--
		}
	}
	if lent {
		f.cpus = int(p.st.cpus[slot]) + n.leftBy(p.later[slot], func(h *hold) bool { return p.until(h) <= at || p.gone[h.job] }).Count()
	}
	f.cpus, f.memory = min(f.cpus, int(n.CPUs)), min(f.memory, n.MemoryMB)
	f.idle, f.memoryWhole = owners <= 0, used == 0
	if at == Never {
		return f
	}
	for i := range p.booked[slot] {
		if b := &p.booked[slot][i]; b.start <= at && (b.end > at || b.end == Never) && p.heeds(b.promise) {
			f.give(n, b)
		}
	}
	return f
}

// giveBack adds what a claim gives back.
func (p *pass) giveBack(n *node, typ int, h *hold, f *room) {
	f.cpus += int(h.owned.cpus) - h.cpus.countIn(n.UnusableCPUs)
	f.memory += h.owned.memory
	if typ == 0 {
		f.gpus += int(h.owned.gpus) - h.gpus.countIn(n.UnusableGPUs)
	} else {
		f.gpus += h.gpus.without(n.UnusableGPUs).countIn(n.byType[p.x.types[typ]])
	}
}

// roomFor is the least that a slot has free from a time on for as long as the present job lasts.
func (p *pass) roomFor(slot, typ int, at Time) room {
	f, end := p.roomAt(slot, typ, at), p.endAt(at)
	if at == Never {
		return f
	}
	for i := range p.booked[slot] {
		if b := &p.booked[slot][i]; b.start > at && b.meets(end) && p.heeds(b.promise) {
			f.cut(p.roomBeside(slot, typ, b))
		}
	}
	return f
}

// promised tells whether a promise that the present job heeds meets it on a slot, if it begins then.
func (p *pass) promised(slot int, at Time) bool {
	if at == Never {
		return false
	}
	end := p.endAt(at)
	return slices.ContainsFunc(p.booked[slot], func(b booking) bool {
		return b.meets(end) && (b.end > at || b.end == Never) && p.heeds(b.promise)
	})
}

// earliest returns the first time at which the shape fits on the eligible slots, and the slots.
func (p *pass) earliest(s *classShape, eligible bitset) (Time, []pick) {
	if slices.ContainsFunc(s.include, func(slot int) bool { return !eligible.has(slot) }) {
		return 0, nil
	}
	equal := s.asks == nil && len(p.gone) == 0 // What is known of when slots have room counts all claims.
	if s.units <= 1 && equal {
		return p.earliestEqual(s, eligible)
	}
	moments := 0
	eligible.each(func(slot int) bool {
		moments += len(p.x.nodes[slot].holds) + len(p.later[slot]) + len(p.booked[slot])
		return moments <= manyTimes
	})
	if moments > manyTimes && equal {
		return p.earliestShares(s, eligible)
	}
	times := p.moments(eligible)
	if a := s.asks; a != nil && a.switches > 0 && a.until > p.now {
		times = append(times, a.until)
	}
	return p.firstOf(times, func(at Time) []pick { return p.picksAt(s, eligible, at) })
}

// moments returns the times at which some slots may get room, in no order.
func (p *pass) moments(eligible bitset) []Time {
	times := []Time{p.now + soon, Never}
	eligible.each(func(slot int) bool {
		for _, list := range [2][]hold{p.x.nodes[slot].holds, p.later[slot]} {
			for i := range list {
				times = append(times, p.until(&list[i]))
			}
		}
		for _, b := range p.booked[slot] {
			times = append(times, b.end)
		}
		times = p.openings(slot, times)
		return true
	})
	return times
}

// firstOf returns the first of some times, not in the past, at which there are nodes for a job, and these.
func (p *pass) firstOf(times []Time, picksAt func(Time) []pick) (Time, []pick) {
	if slices.Min(times) < p.now {
		times = slices.DeleteFunc(times, func(at Time) bool { return at <= p.now })
	}
	var picks []pick
	at := firstTime(times, func(at Time) bool {
		found := picksAt(at)
		if found != nil {
			picks = slices.Clone(found)
		}
		return found != nil
	})
	return at, picks
}

// firstTime sorts some times and returns the first at which a job fits, which is the last that it was found to; 0 if there is none.
func firstTime(times []Time, fits func(Time) bool) Time {
	slices.Sort(times)
	var i int
	if times = slices.Compact(times); len(times) <= fewTimes {
		i = slices.IndexFunc(times, fits)
	} else { // Between promises a job may fit earlier than this finds: then it begins earlier.
		i = sort.Search(len(times), func(i int) bool { return fits(times[i]) })
	}
	if i < 0 || i == len(times) {
		return 0
	}
	return times[i]
}

const (
	// fewTimes is up to how many times are tried one after the other.
	fewTimes = 64
	// manyTimes is from how many ends of claims and promises on equal shares on each node are looked for instead.
	manyTimes = 4096
)

// earliestShares finds a time for a shape of several units with equal shares on each node, on few nodes or on many. Other shares may fit earlier: then it
// begins earlier.
func (p *pass) earliestShares(s *classShape, eligible bitset) (Time, []pick) {
	first, best := Never, []pick(nil)
	for k := max(s.nodesMin, (s.units+s.largest-1)/s.largest, uint32(len(s.include))); k <= s.nodesMax; k *= 4 {
		share := (s.units + k - 1) / k
		one := s.each(share, int(k))
		one.include = s.include
		if at, picks := p.earliestEqual(one, eligible); picks != nil && (best == nil || at < first) {
			for i := range picks {
				picks[i].units = share
			}
			first, best = at, picks
		}
	}
	return first, best
}

// picksAt returns nodes for a shape of several units at a time, nil if it does not fit then.
func (p *pass) picksAt(s *classShape, eligible bitset, at Time) []pick {
	if s.asks != nil {
		return p.x.arrange(s, eligible, func(s *classShape, slot int) uint32 { return p.capacityAt(slot, s, at) }, p.preferred(s), at)
	}
	picks := p.v.work.picks[:0]
	for _, slot := range s.include {
		c := p.capacityAt(slot, s, at)
		if c == 0 {
			return nil
		}
		picks = append(picks, pick{slot: slot, units: c})
	}
	eligible.each(func(slot int) bool {
		if !slices.Contains(s.include, slot) {
			if c := p.capacityAt(slot, s, at); c > 0 {
				picks = append(picks, pick{slot: slot, units: c})
			}
		}
		return true
	})
	// Those that are busy now: what is free stays for jobs that may start at once. So many nodes are promised then as a job needs, and no certain ones
	// are kept idle for it.
	slices.SortStableFunc(picks[len(s.include):], func(a, b pick) int { return cmp.Compare(p.st.cpus[a.slot], p.st.cpus[b.slot]) })
	p.v.work.picks = picks
	if s.units <= 1 {
		if len(picks) < int(s.nodesMin) {
			return nil
		}
		for i := range picks {
			picks[i].units = s.units
		}
		return picks[:s.nodesMin]
	}
	return chooseUnits(&s.shape, picks, len(s.include), func(slot int) int32 { return p.st.cpus[slot] }, &p.v.work.counts)
}

func boolInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// slotEarliest is from when on a slot can take its share, not before a time; false if it can't even when everything there has ended.
func (p *pass) slotEarliest(s *classShape, slot int, from Time) (Time, bool) {
	if p.capacityAt(slot, s, from) > 0 {
		return from, true
	}
	var times []Time
	for _, list := range [2][]hold{p.x.nodes[slot].holds, p.later[slot]} {
		for i := range list {
			times = append(times, p.until(&list[i]))
		}
	}
	for _, b := range p.booked[slot] {
		times = append(times, b.end)
	}
	times = p.openings(slot, times)
	slices.Sort(times)
	for _, at := range times {
		if at > from && p.capacityAt(slot, s, at) > 0 {
			return at, true
		}
	}
	return 0, false
}
