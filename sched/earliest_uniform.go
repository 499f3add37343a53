package sched

import (
	"cmp"
	"slices"
)

// earliestUniform is startFinder.earliest for a shape that asks the same of every node, which most jobs do. It takes
// nodes in the order in which running jobs release them, and consults the timeline only for those.
func (f *startFinder) earliestUniform(q *query, s *classShape, eligible bitset) (Time, []pick) {
	now := f.ledger.now
	u := uniformSearch{finder: f, q: *q, shape: s, start: now}
	for _, slot := range s.include {
		at, ok := f.earliestOnSlot(q, s, slot, now)
		if !ok {
			return 0, nil
		}
		u.start = max(u.start, at)
	}
	u.collect(eligible)
	wanted := int(s.nodesMin) - len(s.include)
	u.ready = make([]candidate, 0, max(wanted, 0))
	for {
		if !u.fill(wanted) {
			return 0, nil
		}
		if u.start == now { // The job was just tried and did not start: its nodes may be unresponsive.
			u.start = now + soon
		}
		// The start moved while nodes were collected, and may now run into a reservation on some of them.
		if !u.waitForRequiredNodes() {
			return 0, nil
		}
		u.recheckReady()
		if len(u.ready) >= wanted {
			return u.start, u.choose(wanted)
		}
	}
}

// uniformSearch is one run of earliestUniform.
type uniformSearch struct {
	finder *startFinder
	q      query
	shape  *classShape
	// start only moves forward. ready has the slots that were found free at start, waiting has the others.
	start   Time
	ready   []candidate
	waiting candidateHeap
}

// collect fills waiting with the eligible slots, each at the time when running jobs leave enough of it.
func (u *uniformSearch) collect(eligible bitset) {
	f, s := u.finder, u.shape
	x, now := f.ledger.idx, f.ledger.now
	releases := f.demands.releaseTimes(x, s, u.q.within)
	waiting := f.scratch.waiting[:0]
	eligible.each(func(slot int) bool {
		var at Time
		if releases != nil {
			at = releases[slot]
		} else {
			at = x.releaseTime(s, slot)
		}
		switch {
		case at == tooSmall || slices.Contains(s.include, slot):
			return true
		case at == 0:
			at = now
		case at <= now: // The job there should have ended.
			at = now + soon
		}
		waiting = append(waiting, f.candidateAt(slot, at))
		return true
	})
	f.scratch.waiting = waiting
	waiting.init()
	u.waiting = waiting
}

// fill moves the start forward until enough slots are ready. It returns false if the slots run out.
func (u *uniformSearch) fill(wanted int) bool {
	for len(u.ready) < wanted {
		if len(u.waiting) == 0 {
			return false
		}
		c := u.waiting.pop()
		u.start = max(u.start, c.at)
		u.file(c)
	}
	return true
}

// waitForRequiredNodes moves the start forward until all required nodes are free. It returns false if they never are.
func (u *uniformSearch) waitForRequiredNodes() bool {
	for moved := true; moved; {
		moved = false
		for _, slot := range u.shape.include {
			at, ok := u.finder.earliestOnSlot(&u.q, u.shape, slot, u.start)
			if !ok {
				return false
			}
			if at > u.start {
				u.start, moved = at, true
				break
			}
		}
	}
	return true
}

func (u *uniformSearch) recheckReady() {
	old := u.ready
	u.ready = old[:0]
	for _, c := range old {
		u.file(c)
	}
}

// file checks a candidate against the timeline at start, and puts it into ready or waiting. A slot that is never free
// is dropped.
func (u *uniformSearch) file(c candidate) {
	c, ok := u.checkTimeline(c)
	switch {
	case !ok:
	case c.at > u.start:
		u.waiting.push(c)
	default:
		u.ready = append(u.ready, c)
	}
}

// checkTimeline returns the candidate unchanged if its slot is free at start, and otherwise with a later time.
func (u *uniformSearch) checkTimeline(c candidate) (candidate, bool) {
	f, s := u.finder, u.shape
	bookings := f.timeline.bookingsOn(c.slot)
	hasRules := f.ledger.idx.windows != nil || sharing{ledger: f.ledger}.applies(s, c.slot)
	if !hasRules && len(bookings) == 0 && len(f.ledger.started[c.slot]) == 0 && len(s.extra) == 0 {
		return c, true // Running jobs alone decide.
	}
	// Most reservations take all GPUs of a node. Such a slot is checked again when that reservation ends.
	for _, b := range bookings {
		overlaps := b.end > u.start && b.startsBefore(u.q.endAt(u.start))
		if overlaps && s.least().gpus > 0 && b.noGPU.has(c.slot) && u.q.mustRespect(b.backfillReservation) {
			return f.candidateAt(c.slot, b.end), true
		}
	}
	at, ok := f.earliestOnSlot(&u.q, s, c.slot, u.start)
	if !ok || at <= u.start {
		return c, ok
	}
	return f.candidateAt(c.slot, at), true
}

// choose picks among all slots that are free at start those that become free last, so that nodes that are free now
// stay available to jobs that can start at once.
func (u *uniformSearch) choose(wanted int) []pick {
	for u.start != Never && len(u.waiting) > 0 && u.waiting[0].at <= u.start {
		u.file(u.waiting.pop())
	}
	if len(u.ready) > wanted {
		slices.SortFunc(u.ready, func(a, b candidate) int { return cmp.Or(cmp.Compare(b.at, a.at), cmp.Compare(a.order, b.order)) })
		u.ready = u.ready[:wanted]
	}
	picks := make([]pick, 0, u.shape.nodesMin)
	for _, slot := range u.shape.include {
		picks = append(picks, pick{slot: slot, units: u.shape.units})
	}
	for _, c := range u.ready {
		picks = append(picks, pick{slot: c.slot, units: u.shape.units})
	}
	return picks
}

// candidate is a slot and a time before which it is not free.
type candidate struct {
	at Time
	// order breaks ties between equal times, lowest first.
	order int64
	slot  int
}

// candidateAt prefers the fullest node. At Never it prefers the emptiest, so that the choice is stable while nodes drain.
func (f *startFinder) candidateAt(slot int, at Time) candidate {
	order := int64(f.ledger.free.cpus[slot])<<32 - int64(slot)
	if at == Never {
		order = -order
	}
	return candidate{at, order, slot}
}

// candidateHeap has the earliest candidate first. It avoids container/heap, which would allocate for each element.
type candidateHeap []candidate

func (h candidateHeap) less(i, k int) bool {
	if h[i].at != h[k].at {
		return h[i].at < h[k].at
	}
	return h[i].order < h[k].order
}

func (h candidateHeap) init() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.down(i)
	}
}

func (h candidateHeap) down(i int) {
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

func (h *candidateHeap) pop() candidate {
	old := *h
	first := old[0]
	old[0] = old[len(old)-1]
	*h = old[:len(old)-1]
	h.down(0)
	return first
}

func (h *candidateHeap) push(c candidate) {
	*h = append(*h, c)
	for i := len(*h) - 1; i > 0 && h.less(i, (i-1)/2); i = (i - 1) / 2 {
		(*h)[i], (*h)[(i-1)/2] = (*h)[(i-1)/2], (*h)[i]
	}
}
