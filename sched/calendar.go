package sched

import (
	"math/bits"
	"slices"
)

// advanceReservation is a Window with its nodes as slots.
type advanceReservation struct {
	Window
	slots bitset
	// gap is the longest time between two of its spans, in milliseconds; Never if it does not recur.
	gap Time
	// shares has its part of each slot; nil if it has whole nodes.
	shares []Share
}

// SetWindows replaces all advance reservations.
func (v *View) SetWindows(all []Window) {
	if slices.EqualFunc(v.windows, all, sameWindow) {
		return
	}
	v.windows = slices.Clone(all)
	v.stale, v.dirty, v.backfill.improved = true, true, true
}

func sameWindow(a, b Window) bool {
	sameFlags := a.Maintenance == b.Maintenance && a.Flex == b.Flex && a.Lend == b.Lend && a.Recurs == b.Recurs && a.ClaimOf == b.ClaimOf
	sameAmounts := a.LendsUpToS == b.LendsUpToS && a.AnyNodes == b.AnyNodes && slices.Equal(a.Shares, b.Shares) && slices.Equal(a.Licenses, b.Licenses)
	return a.Name == b.Name && sameFlags && sameAmounts && a.Spares == b.Spares && slices.Equal(a.Spans, b.Spans) && slices.Equal(a.Nodes, b.Nodes)
}

// addWindows puts the advance reservations into the index.
func (x *index) addWindows(windows []Window, nodes map[NodeID]*node) {
	if len(windows) == 0 {
		return
	}
	x.reserved = make([][]*advanceReservation, len(x.nodes))
	for i := range windows {
		w := &advanceReservation{Window: windows[i], slots: newBitset(len(x.nodes)), gap: longestGap(&windows[i])}
		if w.Shares != nil {
			w.shares = make([]Share, len(x.nodes))
		}
		for k, id := range w.Nodes {
			n := nodes[id]
			if n == nil {
				continue
			}
			w.slots.set(n.slot)
			x.reserved[n.slot] = append(x.reserved[n.slot], w)
			if w.shares != nil {
				w.shares[n.slot] = w.Shares[k]
			}
		}
		if w.shares != nil {
			x.partlyReserved = bitset(Mask(w.slots).with(Mask(x.partlyReserved)))
		}
		x.windows = append(x.windows, w)
	}
}

func longestGap(w *Window) Time {
	if !w.Recurs || len(w.Spans) < 2 {
		return Never
	}
	gap := Time(0)
	for i, s := range w.Spans[1:] {
		gap = max(gap, s.Start-w.Spans[i].End)
	}
	return gap
}

// excludes reports whether the reservation keeps a whole slot from a query's job. Two reservations that share a node are open to
// each other's jobs there.
func (w *advanceReservation) excludes(slot int, q *query) bool {
	shared := q.within != nil && q.within.slots.has(slot)
	return w != q.within && !w.isOpenTo(q) && (w.Maintenance || !shared)
}

// isOpenTo reports whether a job that is not the reservation's may use its nodes: it has only a part of each, or lends them.
func (w *advanceReservation) isOpenTo(q *query) bool {
	leavesInTime := w.LendsUpToS == 0 || q.leavesWithinS() > 0 && q.leavesWithinS() <= w.LendsUpToS
	return !w.Maintenance && (w.shares != nil || w.Lend && leavesInTime)
}

// confines reports whether the reservation's jobs may use only what it has.
func (w *advanceReservation) confines() bool { return !w.Flex && !w.AnyNodes }

func (w *advanceReservation) isInForce(at Time) bool {
	return slices.ContainsFunc(w.Spans, func(s Span) bool { return s.Start <= at && at < s.End })
}

// recursDuring reports whether a run is too long for the gaps between the spans, even beyond those that are listed.
func (w *advanceReservation) recursDuring(start, end Time) bool {
	return end-start > w.gap && end > w.Spans[0].Start
}

// overlaps reports whether a run overlaps the reservation in time.
func (w *advanceReservation) overlaps(start, end Time) bool {
	return w.recursDuring(start, end) || slices.ContainsFunc(w.Spans, func(s Span) bool { return s.Start < end && s.End > start })
}

// admits reports whether a job of the reservation may run from start to end.
func (w *advanceReservation) admits(start, end Time) bool {
	if start == Never || len(w.Spans) == 0 {
		return false
	}
	if w.Flex && w.Spans[len(w.Spans)-1].End > start {
		return true
	}
	return slices.ContainsFunc(w.Spans, func(s Span) bool { return s.Start <= start && end <= s.End })
}

// noReservation is what reservationsFor returns for all classes that run in no advance reservation.
var noReservation = []*advanceReservation{nil}

// reservationsFor returns the advance reservations in which a class may run, in the order to try them. A nil entry
// stands for running in none.
func (x *index) reservationsFor(c *class) []*advanceReservation {
	if c.reservations != nil && c.reservationsOf == x.generation {
		return c.reservations
	}
	c.reservationsOf, c.reservations = x.generation, noReservation
	if len(c.windows) == 0 && !c.windowed {
		return c.reservations
	}
	c.reservations = make([]*advanceReservation, 0, 1)
	for _, name := range c.windows {
		if w := x.reservationNamed(name); w != nil {
			c.reservations = append(c.reservations, w)
		}
	}
	if !c.windowed {
		c.reservations = append(c.reservations, nil)
	}
	return c.reservations
}

func (x *index) reservationNamed(name string) *advanceReservation {
	for _, w := range x.windows {
		if w.Name == name {
			return w
		}
	}
	return nil
}

// hasGapShorterThan reports whether some advance reservation recurs too often for a run of this length.
func (x *index) hasGapShorterThan(length Time) bool {
	return slices.ContainsFunc(x.windows, func(w *advanceReservation) bool { return length > w.gap })
}

// reservationOn returns the advance reservation in which a job runs on a node; nil if there is none.
func (inv *inventory) reservationOn(j *Job, id NodeID) *advanceReservation {
	n := inv.nodes[id]
	if n == nil || inv.idx.reserved == nil {
		return nil
	}
	for _, w := range inv.idx.reserved[n.slot] {
		if slices.Contains(j.Windows, w.Name) {
			return w
		}
	}
	for _, name := range j.Windows {
		// A reservation that has replaced the node is still the job's, if the job can run in no other.
		if w := inv.idx.reservationNamed(name); w != nil && (w.AnyNodes || j.Windowed && len(j.Windows) == 1) {
			return w
		}
	}
	return nil
}

// calendar answers which slots advance reservations close to a job, and when they open.
type calendar struct {
	ledger *ledger
	claims map[JobID]*Claim
	// closedByOverlap caches closedNow for jobs in no reservation. Bit i of the key is set if the job overlaps
	// reservation i: jobs of similar length overlap the same ones.
	closedByOverlap map[uint64]bitset
}

// closes reports whether advance reservations keep a job that starts at a time off a slot. At Never none is in force.
func (c *calendar) closes(q *query, slot int, start Time) bool {
	x, within := c.ledger.idx, q.within
	if x.windows == nil || (start == Never && within == nil) {
		return false
	}
	if within != nil {
		outside := within.confines() && !within.slots.has(slot)
		if outside || !within.admits(start, q.clearUntil(within, start)) {
			return true
		}
	}
	return slices.ContainsFunc(x.reserved[slot], func(w *advanceReservation) bool {
		return w.excludes(slot, q) && w.overlaps(start, q.clearUntil(w, start))
	})
}

// appendOpenings appends the times at which advance reservations may open a slot to the job.
func (c *calendar) appendOpenings(times []Time, q *query, slot int) []Time {
	x := c.ledger.idx
	if x.windows == nil {
		return times
	}
	for _, w := range x.reserved[slot] {
		for _, s := range w.Spans {
			times = append(times, s.End)
		}
	}
	if q.within != nil {
		for _, s := range q.within.Spans {
			times = append(times, s.Start)
		}
	}
	return times
}

// closedNow returns the slots that are closed to a job that starts now; nil if there are no advance reservations.
// The caller must not change the set.
func (c *calendar) closedNow(q *query) bitset {
	windows, now := c.ledger.idx.windows, c.ledger.now
	if windows == nil {
		return nil
	}
	if q.within != nil || q.leavesWithinS() > 0 || q.hasLeeway() || len(windows) > 64 {
		return c.computeClosed(q)
	}
	end := q.endAt(now)
	var key uint64
	for i, w := range windows {
		if w.overlaps(now, end) {
			key |= 1 << i
		}
	}
	if c.closedByOverlap == nil {
		c.closedByOverlap = map[uint64]bitset{}
	}
	if c.closedByOverlap[key] == nil {
		c.closedByOverlap[key] = c.computeClosed(q)
	}
	return c.closedByOverlap[key]
}

func (c *calendar) computeClosed(q *query) bitset {
	x, now, within := c.ledger.idx, c.ledger.now, q.within
	closed := newBitset(len(x.nodes))
	if within != nil && !within.admits(now, q.clearUntil(within, now)) {
		for w := range closed {
			closed[w] = ^uint64(0)
		}
		return closed
	}
	if within != nil && within.confines() {
		for w := range closed {
			closed[w] = ^within.slots[w]
		}
	}
	for _, other := range x.windows {
		if other == within || other.isOpenTo(q) || !other.overlaps(now, q.clearUntil(other, now)) {
			continue
		}
		for w, word := range other.slots {
			if within != nil && !other.Maintenance {
				word &^= within.slots[w]
			}
			closed[w] |= word
		}
	}
	if within != nil && !q.isDisplaced() {
		c.addSpareSlots(closed, within)
	}
	return closed
}

// preferredSlots returns the slots that the job should use if they suffice; nil if all are equally good. A job that
// may leave its reservation uses the reservation first. A job in none borrows lent nodes only if it must.
func (c *calendar) preferredSlots(q *query) (slots bitset) {
	x, now := c.ledger.idx, c.ledger.now
	end := q.endAt(now)
	if q.within != nil {
		if !q.within.confines() && len(q.within.Nodes) > 0 && q.within.overlaps(now, end) {
			return q.within.slots
		}
		return nil
	}
	for _, w := range x.windows {
		if !w.Lend || !w.overlaps(now, end) {
			continue
		}
		if slots == nil {
			slots = slices.Clone(x.takes)
		}
		slots.subtract(w.slots)
	}
	return slots
}

// addSpareSlots adds a reservation's spares to a set: its last nodes that are idle or lent. They are for its jobs
// that lose a node.
func (c *calendar) addSpareSlots(set bitset, of *advanceReservation) {
	x := c.ledger.idx
	// Allocations of this pass need no check: the reservation's jobs were kept off these nodes.
	ofOwnJob := func(a allocation) bool { return c.claims[a.job].Window == of.Name }
	missing := int(of.Spares)
	for w := len(of.slots) - 1; w >= 0 && missing > 0; w-- {
		word := of.slots[w] & (x.takes[w] | x.cold[w])
		if !of.Lend {
			word &= c.ledger.free.idle[w]
		}
		for word != 0 && missing > 0 {
			bit := 63 - bits.LeadingZeros64(word)
			word &^= 1 << bit
			if slot := w<<6 | bit; !slices.ContainsFunc(x.nodes[slot].allocations, ofOwnJob) {
				set.set(slot)
				missing--
			}
		}
	}
}

// withoutSpares returns a set of slots less the spares of the job's advance reservation. It may return the set itself.
func (c *calendar) withoutSpares(q *query, slots bitset) bitset {
	if q.within == nil || q.within.Spares == 0 || q.restarting || q.isDisplaced() {
		return slots
	}
	spares := newBitset(len(c.ledger.idx.nodes))
	c.addSpareSlots(spares, q.within)
	rest := slices.Clone(slots)
	rest.subtract(spares)
	return rest
}
