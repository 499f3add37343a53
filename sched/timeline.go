package sched

import (
	"cmp"
	"slices"
	"sort"
)

// backfillReservation is the nodes that a blocked job will have from a start time on, going by the time limits of
// running jobs.
type backfillReservation struct {
	job       JobID
	class     *class
	partition string
	// within names the advance reservation in which the job will run; empty for none. withinLends is its Lend.
	within      string
	withinLends bool
	// start is Never if a job without a time limit is in the way. end follows from start and the time limit.
	start, end Time
	// nodes is empty if start is Never and the job does not head a partition. needs has the amount for each node.
	nodes []*node
	needs []amount
	whole bool
	ids   []NodeID // cache of nodeIDs
	// round is the backfillState.round in which an earlier start was last searched for.
	round int
	// firm is set while victims are preempted for the job. No job of any priority may take its nodes.
	firm bool
	// isRebuilt is set on a firm one that was made for victims with notice, and not together with their choice.
	isRebuilt bool
	// use is what the job counts against its quotas.
	use Use
	// extraElements is the number of further array elements whose nodes follow those of the first in nodes.
	extraElements int
	// victims are running jobs to preempt when the reservation is due, and grace is the time that they then get.
	// victims is nil if the reservation needs no preemption.
	victims map[JobID]bool
	grace   Time
	// seen is set if the job had its turn in the present sweep over the queue.
	seen bool
	// place is the job's position in the present pass, lastIndex the reservation's index in the pass before.
	place     position
	lastIndex int
	// footprint has the nodes as slots of the index idx.
	idx *index
	footprint
}

// footprint is the slots that backfill reservations use. noGPU and noCPU are those where they leave no GPU or CPU.
type footprint struct{ slots, noGPU, noCPU bitset }

// nodeIDs returns the ids of the reserved nodes. The caller must not change them.
func (r *backfillReservation) nodeIDs() []NodeID {
	if r.ids == nil {
		for _, n := range r.nodes {
			r.ids = append(r.ids, n.ID)
		}
	}
	return r.ids
}

// elements returns the number of array elements that the reservation is for; 1 for a plain job.
func (r *backfillReservation) elements() uint32 { return 1 + uint32(r.extraElements) }

func (r *backfillReservation) exported() Reservation {
	firstElement := r.nodeIDs()[:len(r.nodes)/int(r.elements())]
	return Reservation{Job: r.job, Partition: r.partition, Start: r.start + r.grace, Nodes: slices.Clip(firstElement)}
}

// startsBefore reports whether a job that ends at the given time may still run when the reservation starts.
func (r *backfillReservation) startsBefore(end Time) bool { return end == Never || end > r.start }

func (r *backfillReservation) lastsBeyond(at Time) bool { return r.end == Never || r.end > at }

// awaitsOnlyVictims reports whether nothing but its victims delays the reservation any more. r may be nil.
func (r *backfillReservation) awaitsOnlyVictims(now Time) bool {
	return r != nil && r.victims != nil && r.start <= now
}

func (r *backfillReservation) computeFootprint(x *index) {
	r.idx = x
	r.footprint = footprint{newBitset(len(x.nodes)), newBitset(len(x.nodes)), newBitset(len(x.nodes))}
	for i, n := range r.nodes {
		usable := &x.kinds[n.usable]
		r.slots.set(n.slot)
		r.noGPU.put(n.slot, r.whole || int(r.needs[i].gpus) >= usable.gpus[0])
		r.noCPU.put(n.slot, r.whole || int(r.needs[i].cpus) >= usable.cpus)
	}
}

// booking is what a backfill reservation takes of one slot.
type booking struct {
	*backfillReservation
	need amount
}

// subtract takes a booking out of a node's free capacity.
func (f *freeCapacity) subtract(n *node, b *booking) {
	f.cpus = max(f.cpus-int(b.need.cpus), 0)
	f.gpus = max(f.gpus-int(b.need.gpus), 0)
	f.memory -= min(f.memory, b.need.memory)
	f.idle = false
	f.memoryWhole = f.memoryWhole && b.need.memory == 0
	if b.whole {
		f.cpus = 0
	}
	if b.whole || len(n.byType) > 1 { // A booking does not say which GPU type it takes, so none counts as left.
		f.gpus = 0
	}
}

// fitsInto reports whether a free capacity holds the booking.
func (b *booking) fitsInto(f freeCapacity) bool {
	if b.whole && !f.idle {
		return false
	}
	return f.cpus >= int(b.need.cpus) && f.gpus >= int(b.need.gpus) && f.memory >= b.need.memory
}

// backfillState is what backfill remembers between passes.
type backfillState struct {
	// reservations are in queue order.
	reservations []*backfillReservation
	// improved is set by a change that may let reservations move forward. A new round then begins, in which each
	// reservation is searched for again, a few in each pass, until all are settled.
	improved bool
	round    int
	settled  bool
}

// timeline is the backfill timeline: the backfill reservations, booked on each node on top of the ledger. It answers
// what a node has free for a query at any time. It does not decide which jobs get reservations; backfiller does.
type timeline struct {
	ledger  *ledger
	state   *backfillState
	quotas  *quotaTable
	scratch *timelineScratch
	// summarized is set while scratch.summaries matches the reservations.
	summarized bool
}

type timelineScratch struct {
	// bookings has the bookings of each slot.
	bookings [][]booking
	// summaries are ascending by start.
	summaries []summary
}

// summary is the joint footprint of all reservations that start no later than start.
type summary struct {
	start Time
	footprint
}

func (s *timelineScratch) reset(slots int) {
	if len(s.bookings) != slots {
		s.bookings = make([][]booking, slots)
	}
	for slot := range s.bookings {
		s.bookings[slot] = s.bookings[slot][:0]
	}
}

func (t *timeline) bookingsOn(slot int) []booking { return t.scratch.bookings[slot] }

// indexOf returns the number of reservations ahead of a position, and whether there is one at the position.
func (t *timeline) indexOf(place position) (int, bool) {
	return slices.BinarySearchFunc(t.state.reservations, place, func(r *backfillReservation, at position) int {
		return r.place.compare(at)
	})
}

// reservationAt returns the reservation of the job at a position; nil if it has none.
func (t *timeline) reservationAt(place position) *backfillReservation {
	all := t.state.reservations
	if len(all) == 0 || all[len(all)-1].place.compare(place) < 0 { // True of most jobs.
		return nil
	}
	if i, found := t.indexOf(place); found {
		return all[i]
	}
	return nil
}

// book puts a reservation on the timeline, without regard to the others.
func (t *timeline) book(r *backfillReservation) {
	if r.idx != t.ledger.idx {
		r.computeFootprint(t.ledger.idx)
	}
	for i, n := range r.nodes {
		t.scratch.bookings[n.slot] = append(t.bookingsOn(n.slot), booking{r, r.needs[i]})
	}
	at, _ := t.indexOf(r.place)
	t.state.reservations = slices.Insert(t.state.reservations, at, r)
	t.quotas.addFirmHolds(r)
	if t.summarized {
		t.addToSummaries(r)
	}
}

// insert books the new reservation of a query's job, and removes the reservations that it displaces.
func (t *timeline) insert(q *query, r *backfillReservation) {
	r.seen = true
	t.book(r)
	for _, n := range r.nodes {
		t.displace(q, n.slot)
	}
}

// remove takes a reservation off the timeline. r may be nil.
func (t *timeline) remove(r *backfillReservation) {
	if r == nil {
		return
	}
	for _, n := range r.nodes {
		t.scratch.bookings[n.slot] = slices.DeleteFunc(t.bookingsOn(n.slot), func(b booking) bool { return b.backfillReservation == r })
	}
	t.state.reservations = slices.DeleteFunc(t.state.reservations, func(o *backfillReservation) bool { return o == r })
	t.quotas.removeFirmHolds(r)
	t.summarized = false
}

// displace removes the reservations that no longer fit on a slot after the query's job took or reserved part of it.
// Only reservations that the job need not respect can be affected.
func (t *timeline) displace(q *query, slot int) {
	for i := 0; i < len(t.bookingsOn(slot)); i++ {
		b := t.bookingsOn(slot)[i]
		isOwn := b.backfillReservation == q.own || b.place == q.place
		if isOwn || b.start == Never || q.mustRespect(b.backfillReservation) {
			continue
		}
		holder := &query{place: b.place, limitS: b.class.limitS}
		if b.fitsInto(t.freeDuring(holder, slot, 0, b.start)) {
			continue
		}
		t.remove(b.backfillReservation)
		i--
		if b.victims != nil {
			b.class.victimSearchRound = 0 // Its victims must be searched for again.
		}
	}
}

// bookRemainingElements books what is left of a removed reservation after one of its array elements started on the
// given nodes. r may be nil.
func (t *timeline) bookRemainingElements(r *backfillReservation, started []Group) {
	if r == nil || r.extraElements == 0 {
		return
	}
	rest := *r
	rest.place.element++
	rest.extraElements--
	rest.nodes, rest.needs = slices.Clone(r.nodes), slices.Clone(r.needs)
	rest.idx, rest.ids, rest.seen = nil, nil, true
	for _, g := range started {
		for _, id := range g.Nodes {
			if i := slices.IndexFunc(rest.nodes, func(n *node) bool { return n.ID == id }); i >= 0 {
				rest.nodes = slices.Delete(rest.nodes, i, i+1)
				rest.needs = slices.Delete(rest.needs, i, i+1)
			}
		}
	}
	if len(rest.nodes) > rest.extraElements {
		t.book(&rest)
	}
}

// freeAt returns what a slot has free at one instant, beside the reservations that the query respects.
// At Never no reservation counts.
func (t *timeline) freeAt(q *query, slot, gpuType int, at Time) freeCapacity {
	f := t.ledger.freeAt(q, slot, gpuType, at)
	if at == Never {
		return f
	}
	bookings := t.bookingsOn(slot)
	for i := range bookings {
		b := &bookings[i]
		if b.start <= at && b.lastsBeyond(at) && q.mustRespect(b.backfillReservation) {
			f.subtract(t.ledger.idx.nodes[slot], b)
		}
	}
	return f
}

// freeBeside returns what is left of a slot at the start of one of its bookings.
func (t *timeline) freeBeside(q *query, slot, gpuType int, b *booking) freeCapacity {
	at := max(b.start, t.ledger.now)
	f := t.freeAt(q, slot, gpuType, at)
	if at == Never {
		f.subtract(t.ledger.idx.nodes[slot], b)
	}
	return f
}

// freeDuring returns the least that a slot has free while the query's job would run, if it started at a time.
func (t *timeline) freeDuring(q *query, slot, gpuType int, start Time) freeCapacity {
	f := t.freeAt(q, slot, gpuType, start)
	if start == Never {
		return f
	}
	end := q.endAt(start)
	bookings := t.bookingsOn(slot)
	for i := range bookings {
		b := &bookings[i]
		if b.start > start && b.startsBefore(end) && q.mustRespect(b.backfillReservation) {
			f.limitTo(t.freeBeside(q, slot, gpuType, b))
		}
	}
	return f
}

// limitToBackfill is where backfill decides. It lowers a slot's present free capacity to what the query's job can take
// without delaying a reservation: the job must end before the reservation starts, or fit beside it.
func (t *timeline) limitToBackfill(q *query, slot, gpuType int, f *freeCapacity) {
	end := q.endAt(t.ledger.now)
	bookings := t.bookingsOn(slot)
	for i := range bookings {
		b := &bookings[i]
		if b.startsBefore(end) && q.mustRespect(b.backfillReservation) {
			f.limitTo(t.freeBeside(q, slot, gpuType, b))
		}
	}
}

// overlapsReservation reports whether the query's job, started at a time, would share a slot with a reservation that
// it respects.
func (t *timeline) overlapsReservation(q *query, slot int, start Time) bool {
	if start == Never {
		return false
	}
	end := q.endAt(start)
	return slices.ContainsFunc(t.bookingsOn(slot), func(b booking) bool {
		return b.startsBefore(end) && b.lastsBeyond(start) && q.mustRespect(b.backfillReservation)
	})
}

// contested returns the slots on which the query's job, started now, may delay a reservation. The sets are nil if
// there are none, and valid until the timeline changes.
func (t *timeline) contested(q *query) footprint {
	all := t.state.reservations
	if len(all) == 0 {
		return footprint{}
	}
	if !q.respectsAllUpTo(all[len(all)-1].place) {
		return footprint{slots: t.ledger.idx.up} // The summaries do not apply: every slot must be checked.
	}
	if !t.summarized {
		t.summarize()
	}
	end, summaries := q.endAt(t.ledger.now), t.scratch.summaries
	n := sort.Search(len(summaries), func(i int) bool { return end != Never && end <= summaries[i].start })
	if n == 0 {
		return footprint{}
	}
	return summaries[n-1].footprint
}

func (t *timeline) summarize() {
	t.scratch.summaries = t.scratch.summaries[:0]
	t.summarized = true
	byStart := func(a, b *backfillReservation) int { return cmp.Compare(a.start, b.start) }
	for _, r := range slices.SortedFunc(slices.Values(t.state.reservations), byStart) {
		t.addToSummaries(r)
	}
}

func (t *timeline) addToSummaries(r *backfillReservation) {
	if len(r.nodes) == 0 {
		return
	}
	all := slices.Grow(t.scratch.summaries, 1)
	at := sort.Search(len(all), func(i int) bool { return all[i].start > r.start })
	earlier := r.footprint
	if at > 0 {
		earlier = all[at-1].footprint
	}
	recycled := all[:len(all)+1][len(all)] // The sets of a discarded summary, if there is one.
	all = slices.Insert(all, at, summary{r.start, footprint{
		slots: append(recycled.slots[:0], earlier.slots...),
		noGPU: append(recycled.noGPU[:0], earlier.noGPU...),
		noCPU: append(recycled.noCPU[:0], earlier.noCPU...),
	}})
	for w, word := range r.slots {
		for i := at; word != 0 && i < len(all); i++ {
			s := &all[i]
			s.slots[w] |= word
			s.noGPU[w] |= r.noGPU[w]
			s.noCPU[w] |= r.noCPU[w]
		}
	}
	t.scratch.summaries = all
}
