package sched

import (
	"cmp"
	"slices"
	"sort"
)

const (
	// maxLinearTimes is up to how many start times are tried one by one. More are bisected, which is cheaper but may find a later time.
	maxLinearTimes = 64
	// maxExactEvents is up to how many allocations and bookings the search for uneven shares is exact. Beyond that only equal shares are
	// tried, which is cheaper but may find a later time.
	maxExactEvents = 4096
)

// startFinder searches the backfill timeline for the earliest time at which a job fits, and for its nodes then.
// It assumes that every job runs to its time limit and that only jobs with reservations start.
type startFinder struct {
	ledger   *ledger
	calendar *calendar
	timeline *timeline
	supply   *supply
	demands  *demandCache
	scratch  *searchScratch
}

// capacityAt returns how many units of a shape a slot can take if the job starts at a time; 0 if it can take none.
func (f *startFinder) capacityAt(q *query, slot int, s *classShape, at Time) uint32 {
	// Bookings do not record GRES, so a reservation counts as taking all of them.
	if len(s.extra) > 0 && (f.timeline.overlapsReservation(q, slot, at) || !f.ledger.hasExtrasAt(q, slot, s, at)) {
		return 0
	}
	if f.calendar.closes(q, slot, at) {
		return 0
	}
	free := f.timeline.freeDuring(q, slot, s.typ, at)
	if rules := (sharing{f.ledger, f.timeline}); rules.applies(s, slot) {
		rules.limit(q, s, slot, at, &free)
	}
	return s.capacity(free)
}

// eligibleSlots returns the slots of a set that a shape may use, or false if a required node is not among them.
func (f *startFinder) eligibleSlots(q *query, s *classShape, of bitset) (bitset, bool) {
	eligible := both(s.slots(), f.calendar.withoutSpares(q, of))
	for _, slot := range s.exclude {
		eligible.clear(slot)
	}
	f.supply.cutToHeadroom(q, s, eligible, f.calendar)
	return eligible, eligible.hasAll(s.include)
}

// earliest returns the first time at which a shape fits on the eligible slots, and its nodes then; nil if it never fits.
func (f *startFinder) earliest(q *query, s *classShape, eligible bitset) (Time, []pick) {
	if s.constraints == nil || s.constraints.arranges(f.ledger.now) {
		return f.earliestInSet(q, s, eligible)
	}
	first, best := Never, []pick(nil)
	for _, set := range s.constraints.sets {
		at, picks := f.earliestInSet(q, s.among(set), both(eligible, set))
		if picks != nil && (best == nil || at < first) {
			first, best = at, slices.Clone(picks)
		}
	}
	return first, best
}

// earliestInSet chooses the cheapest search that is valid for the shape.
func (f *startFinder) earliestInSet(q *query, s *classShape, eligible bitset) (Time, []pick) {
	if !eligible.hasAll(s.include) {
		return 0, nil
	}
	// The cached release times of nodes count every running job, so they are of no use with victims.
	if s.constraints == nil && len(q.victims) == 0 {
		if s.units <= 1 {
			return f.earliestUniform(q, s, eligible)
		}
		if f.hasManyEvents(eligible) {
			return f.earliestEqualShares(q, s, eligible)
		}
	}
	times := f.eventTimes(q, eligible)
	if c := s.constraints; c != nil && c.switches > 0 && c.until > f.ledger.now {
		times = append(times, c.until)
	}
	return firstFit(f.ledger.now, times, func(at Time) []pick { return f.picksAt(q, s, eligible, at) })
}

func (f *startFinder) hasManyEvents(eligible bitset) bool {
	events := 0
	eligible.each(func(slot int) bool {
		allocations := f.ledger.allocationsOn(slot)
		events += len(allocations[0]) + len(allocations[1]) + len(f.timeline.bookingsOn(slot))
		return events <= maxExactEvents
	})
	return events > maxExactEvents
}

// eventTimes returns the times at which any of the slots may gain free capacity, unsorted.
func (f *startFinder) eventTimes(q *query, slots bitset) []Time {
	times := []Time{f.ledger.now + soon, Never}
	slots.each(func(slot int) bool {
		times = f.appendEventTimes(times, q, slot)
		return true
	})
	return times
}

func (f *startFinder) appendEventTimes(times []Time, q *query, slot int) []Time {
	times = f.ledger.appendReleaseTimes(times, q, slot)
	for _, b := range f.timeline.bookingsOn(slot) {
		times = append(times, b.end)
	}
	return f.calendar.appendOpenings(times, q, slot)
}

// firstFit returns the first of the times, not in the past, for which picksAt finds nodes, and those nodes.
func firstFit(now Time, times []Time, picksAt func(Time) []pick) (Time, []pick) {
	if slices.Min(times) < now {
		times = slices.DeleteFunc(times, func(at Time) bool { return at <= now })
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

// firstTime sorts the times and returns the first that fits; 0 if none does. The last successful call of fits is for
// the returned time.
func firstTime(times []Time, fits func(Time) bool) Time {
	slices.Sort(times)
	times = slices.Compact(times)
	var i int
	if len(times) <= maxLinearTimes {
		i = slices.IndexFunc(times, fits)
	} else { // Bisection may miss a gap between reservations. The job then starts earlier than reserved.
		i = sort.Search(len(times), func(i int) bool { return fits(times[i]) })
	}
	if i < 0 || i == len(times) {
		return 0
	}
	return times[i]
}

// picksAt returns nodes for a shape that starts at a time; nil if it does not fit then. The result is valid until the
// next search.
func (f *startFinder) picksAt(q *query, s *classShape, eligible bitset, at Time) []pick {
	if s.constraints != nil {
		return f.arrangeAt(*q, s, eligible, at)
	}
	picks := f.scratch.picks[:0]
	for _, slot := range s.include {
		units := f.capacityAt(q, slot, s, at)
		if units == 0 {
			return nil
		}
		picks = append(picks, pick{slot: slot, units: units})
	}
	eligible.each(func(slot int) bool {
		if slices.Contains(s.include, slot) {
			return true
		}
		if units := f.capacityAt(q, slot, s, at); units > 0 {
			picks = append(picks, pick{slot: slot, units: units})
		}
		return true
	})
	// Nodes that are busy now come first, so that free nodes stay available to jobs that can start at once.
	freeCPUs := f.ledger.free.cpus
	slices.SortStableFunc(picks[len(s.include):], func(a, b pick) int { return cmp.Compare(freeCPUs[a.slot], freeCPUs[b.slot]) })
	f.scratch.picks = picks
	if s.units > 1 {
		return chooseUnits(&s.shape, picks, len(s.include), f.ledger.freeCPUs, &f.scratch.counts)
	}
	if len(picks) < int(s.nodesMin) {
		return nil
	}
	for i := range picks {
		picks[i].units = s.units
	}
	return picks[:s.nodesMin]
}

// arrangeAt takes the query by value so that only this rare path moves one to the heap.
func (f *startFinder) arrangeAt(q query, s *classShape, eligible bitset, at Time) []pick {
	capacity := func(s *classShape, slot int) uint32 { return f.capacityAt(&q, slot, s, at) }
	return f.ledger.idx.arrange(s, eligible, capacity, f.ledger.preference(s), at)
}

// earliestEqualShares tries equal shares of a shape's units on few nodes and on many. Uneven shares may fit sooner:
// the job then starts earlier than reserved.
func (f *startFinder) earliestEqualShares(q *query, s *classShape, eligible bitset) (Time, []pick) {
	first, best := Never, []pick(nil)
	fewest := max(s.nodesMin, (s.units+s.largest-1)/s.largest, uint32(len(s.include)))
	for nodes := fewest; nodes <= s.nodesMax; nodes *= 4 {
		share := (s.units + nodes - 1) / nodes
		uniform := s.uniformShare(share, int(nodes))
		uniform.include = s.include
		at, picks := f.earliestUniform(q, uniform, eligible)
		if picks != nil && (best == nil || at < first) {
			for i := range picks {
				picks[i].units = share
			}
			first, best = at, picks
		}
	}
	return first, best
}

// earliestOnSlot returns the first time, not before from, at which a slot can take a share; false if it never can.
func (f *startFinder) earliestOnSlot(q *query, s *classShape, slot int, from Time) (Time, bool) {
	if f.capacityAt(q, slot, s, from) > 0 {
		return from, true
	}
	var onStack [16]Time // Enough for most nodes.
	times := f.appendEventTimes(onStack[:0], q, slot)
	slices.Sort(times)
	for _, at := range times {
		if at > from && f.capacityAt(q, slot, s, at) > 0 {
			return at, true
		}
	}
	return 0, false
}
