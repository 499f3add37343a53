package sched

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/sched/internal/obstacle"
)

// explainer words the reasons of jobs that did not start in a pass.
type explainer struct {
	inventory *inventory
	ledger    *ledger
	calendar  *calendar
	timeline  *timeline
	fitter    *fitter
	finder    *startFinder
	obstacles obstacleIndex
}

// missingNodes says what a blocked job lacks in its first usable partition, in the last advance reservation tried.
func (e *explainer) missingNodes(q *query, shapes []classShape) string {
	i := slices.IndexFunc(shapes, func(s classShape) bool { return s.usable() })
	tried := q.allowedReservations(e.ledger.idx)
	return e.missingFor(q.in(tried[len(tried)-1]), &shapes[i])
}

// missingFor says what a shape needs and how much of that is free now.
func (e *explainer) missingFor(q *query, s *classShape) string {
	s = s.withSpares()
	free, reserved := e.describeFreeNodes(q, s), e.describeReservedNodes(q, s)
	where, usable := "partition "+s.part.Name, *s
	if s.reach != nil {
		where = "the partitions of its components"
	}
	if q.within != nil && q.within.confines() {
		usable.reach = both(s.slots(), q.within.slots)
		reserved += describeUnqualified(q.within, s)
	}
	message := fmt.Sprintf("needs %s in %s; %s%s%s%s", need(s), where,
		free, e.inventory.absent(&usable, false), reserved, e.ledger.idx.describePools(s))
	e.obstacles[message] = obstacle.Obstacle{IsReservation: reserved != "" && q.within == nil}
	return message
}

// describeUnqualified counts the nodes of a job's reservation that it could not use even if they were free; nothing if
// enough others are left.
func describeUnqualified(own *advanceReservation, s *classShape) string {
	qualified := 0
	both(s.slots(), own.slots).each(func(slot int) bool {
		qualified += boolInt(s.constraints.admits(slot))
		return true
	})
	others := own.slots.count() - qualified
	if others == 0 || qualified >= int(s.nodesMin) {
		return ""
	}
	return fmt.Sprintf(", and of reservation %s, %s outside the partition or without the features (undo the change, or reserve other nodes)",
		own.Name, isAre(others))
}

// missingCode returns the code that goes with missingNodes for the first blocked job of a partition.
func (e *explainer) missingCode(shapes []classShape) Code {
	i := slices.IndexFunc(shapes, func(s classShape) bool { return s.usable() })
	if e.ledger.idx.poolBackingOff(&shapes[i]) != nil {
		return PoolUnavailable
	}
	return Resources
}

func (e *explainer) describeFreeNodes(q *query, s *classShape) string {
	x := e.ledger.idx
	search := e.fitter.newUnrestrictedSearch(q)
	slots := s.slots()
	if levels, gpus := e.ledger.free.levels[s.typ], int(s.least().gpus); gpus < len(levels) {
		slots = both(slots, levels[gpus])
	}
	nodes, units, free := 0, uint64(0), newBitset(len(x.nodes))
	slots.each(func(slot int) bool {
		allowed := x.takes.has(slot) && !slices.Contains(s.exclude, slot) && s.constraints.admits(slot)
		if !allowed || e.calendar.closes(q, slot, e.ledger.now) {
			return true
		}
		if capacity := search.capacity(slot, s); capacity > 0 {
			nodes++
			free.set(slot)
			units += uint64(capacity)
		}
		return true
	})
	var busy *node
	for _, slot := range s.include {
		if search.capacity(slot, s) == 0 {
			busy = x.nodes[slot]
		}
	}
	switch {
	case busy != nil:
		return fmt.Sprintf("node %s, which it asks for, is not free", busy.Name)
	case s.units > 1 && nodes > 0:
		return fmt.Sprintf("capacity for %d is free now on %s", units*uint64(max(s.unit.tasks, 1)), textfmt.Plural(nodes, "node")) +
			s.constraints.describeRule(free)
	}
	return isAre(nodes) + " free now" + s.constraints.describeRule(free)
}

// describeClaim says for how many replacements a reservation waits; nothing if it has claimed none.
func (x *index) describeClaim(own *advanceReservation) string {
	for _, w := range x.windows {
		if w.ClaimOf == own.Name {
			return fmt.Sprintf(", and reservation %s has claimed %s that other jobs still use", own.Name, textfmt.Plural(len(w.Nodes), "node"))
		}
	}
	return ""
}

// describeReservedNodes counts the free nodes that advance reservations close to the job:
// ", 2 are reserved (maint, from 2026-01-01 00:00:00 UTC)".
func (e *explainer) describeReservedNodes(q *query, s *classShape) string {
	x, now := e.ledger.idx, e.ledger.now
	if w := q.within; w != nil && w.Spares > 0 && !q.restarting && !q.isDisplaced() {
		return fmt.Sprintf(", %s kept free for jobs of reservation %s that lose a node", isAre(int(w.Spares)), w.Name)
	}
	if q.within != nil {
		return x.describeClaim(q.within)
	}
	if x.windows == nil {
		return ""
	}
	count := 0
	var first *advanceReservation
	both(s.slots(), e.calendar.closedNow(q)).each(func(slot int) bool {
		if !x.takes.has(slot) || s.capacity(e.timeline.freeAt(q, slot, s.typ, now)) == 0 {
			return true
		}
		count++
		for _, w := range x.reserved[slot] {
			if first == nil && w.excludes(slot, q) && w.overlaps(now, q.clearUntil(w, now)) {
				first = w
			}
		}
		return true
	})
	if first == nil {
		return e.describeShares(q, s)
	}
	next := max(slices.IndexFunc(first.Spans, func(s Span) bool { return s.End > now }), 0)
	return fmt.Sprintf(", %s reserved (%s, from %s)", isAre(count), first.Name, first.Spans[next].Start.Stamp())
}

// describeShares names a reservation that has a part of nodes that the job could use.
func (e *explainer) describeShares(q *query, s *classShape) string {
	for _, w := range e.ledger.idx.windows {
		if w.shares != nil && w.overlaps(e.ledger.now, q.clearUntil(w, e.ledger.now)) && Mask(w.slots).Overlaps(Mask(s.slots())) &&
			(len(s.include) < int(s.nodesMax) || slices.ContainsFunc(s.include, w.slots.has)) {
			return fmt.Sprintf(", and reservation %s has a part of %s", w.Name, textfmt.Plural(len(w.Nodes), "node"))
		}
	}
	return ""
}

// waitsInReservation returns the reasons for a class that runs only in advance reservations: that of its first blocked
// job, and that of the jobs behind.
func (e *explainer) waitsInReservation(q *query, shapes []classShape) (first, rest Reason) {
	allowed := e.ledger.idx.reservationsFor(q.class)
	if len(allowed) == 0 {
		why := Reason{ReservationDeleted, "its reservation has ended or was deleted, or it may not use it"}
		if len(q.class.windows) > 0 {
			why.Sentence = fmt.Sprintf("there is no reservation %s any more, or it may not use it", q.class.windows[0])
		}
		return why, why
	}
	w := allowed[0]
	if !w.admits(e.ledger.now, q.in(w).clearUntil(w, e.ledger.now)) {
		why := e.notAdmitted(q, w)
		return why, why
	}
	return Reason{InReservation, e.missingNodes(q, shapes)}, Reason{InReservation, "waits behind others in reservation " + w.Name}
}

// notAdmitted says why a job's run does not lie within a span of its advance reservation.
func (e *explainer) notAdmitted(q *query, w *advanceReservation) Reason {
	for _, s := range w.Spans {
		switch {
		case s.End <= e.ledger.now:
		case s.Start > e.ledger.now:
			return Reason{InReservation, fmt.Sprintf("reservation %s starts at %s", w.Name, s.Start.Stamp())}
		default:
			return Reason{InReservation, fmt.Sprintf("asks for %s; reservation %s ends at %s", duration(q.limitS), w.Name, s.End.Stamp())}
		}
	}
	return Reason{ReservationDeleted, fmt.Sprintf("reservation %s has ended", w.Name)}
}

// gapCheck caches tooLongForGaps for a class.
type gapCheck struct {
	// generation of the index and the closed slots for which tooLong was found out.
	generation int
	closed     bitset
	tooLong    bool
}

// tooLongForGaps returns a reason if the job can never start, because it is longer than the gaps between recurring
// advance reservations on nodes that it needs. Otherwise the code is None.
func (e *explainer) tooLongForGaps(q *query, shapes []classShape) Reason {
	x, now := e.ledger.idx, e.ledger.now
	if len(x.windows) == 0 || len(q.class.windows) > 0 {
		return Reason{}
	}
	var first *advanceReservation
	var closed bitset
	for _, w := range x.windows {
		if w.recursDuring(now, q.clearUntil(w, now)) && !w.isOpenTo(q) {
			first = cmp.Or(first, w)
			closed = bitset(Mask(closed).with(Mask(w.slots)))
		}
	}
	if first == nil {
		return Reason{}
	}
	check := &q.class.gapCheck
	if check.generation != x.generation || !slices.Equal(check.closed, closed) {
		*check = gapCheck{generation: x.generation, closed: closed, tooLong: !e.everFitsOutside(q, shapes, closed)}
	}
	if !check.tooLong {
		return Reason{}
	}
	message := fmt.Sprintf("asks for %s; reservation %s begins or recurs after at most %s on nodes that it needs: give it a shorter time limit",
		duration(q.limitS), first.Name, duration(uint32(first.gap/1000)))
	e.obstacles[message] = obstacle.Obstacle{IsReservation: true}
	return Reason{NodeNotAvail, message}
}

func (e *explainer) everFitsOutside(q *query, shapes []classShape, closed bitset) bool {
	open := slices.Clone(e.ledger.idx.up)
	open.subtract(closed)
	for i := range shapes {
		if shapes[i].never.Code != None {
			continue
		}
		s := shapes[i].withSpares()
		if eligible, ok := e.finder.eligibleSlots(q, s, open); ok && e.finder.picksAt(q, s, eligible, Never) != nil {
			return true
		}
	}
	return false
}

// behindHead names the job that heads the partition in which a job waits.
func behindHead(shapes []classShape) string {
	for i := range shapes {
		part := shapes[i].part
		if shapes[i].never.Code != None || part.head == 0 {
			continue
		}
		if part.behind == "" {
			part.behind = fmt.Sprintf("waits behind job %d in partition %s", part.head, part.Name)
		}
		return part.behind
	}
	return ""
}
