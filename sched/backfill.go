package sched

import "slices"

const (
	// maxReservedElements bounds the elements of one array that get backfill reservations, as in Slurm, so that some remain for other jobs.
	maxReservedElements = 20
	// prospectInterval is how often nodes are searched for a job that waits for a quota, in milliseconds. Each search visits all nodes.
	prospectInterval Time = 60_000
)

// backfiller decides which blocked jobs get a backfill reservation, and when a reservation moves forward.
type backfiller struct {
	now      Time
	idx      *index
	limits   Limits
	state    *backfillState
	timeline *timeline
	finder   *startFinder
	quotas   *quotaHolds

	// heads counts the reservations of partition heads and restarting jobs, elements those of array elements behind
	// the first. Each kind has a bound of its own, and takes no reservation away from other jobs.
	heads, elements int
	// refreshes counts the reservations without a start time that were searched for again.
	refreshes int
	// prospects counts the searches for jobs that wait for a quota.
	prospects int
	// postponed is set if a refresh was left to a later pass.
	postponed bool
}

// reserve returns the backfill reservation of a job that does not fit: its present one, or a new one. It returns nil
// if the job gets none. isHead is set for the first blocked job of a partition.
func (b *backfiller) reserve(q *query, shapes []classShape, isHead bool) *backfillReservation {
	if isHead {
		b.heads++
	}
	own := q.own
	if own != nil && own.firm {
		own.seen = true
		return own
	}
	if !b.withinLimits(q, isHead) {
		b.timeline.remove(own)
		return nil
	}
	// Without a start time only a head has nodes reserved, so the reservation is made anew when that role changes.
	if own != nil && own.start == Never && isHead != (len(own.nodes) > 0) {
		b.timeline.remove(own)
		own, q = nil, q.withOwn(nil)
	}
	if own != nil {
		own.seen = true
		if !b.claimRefresh(own, isHead) {
			return own
		}
	}

	best := b.findInPartitions(q, shapes, isHead)
	switch {
	case own != nil && (best == nil || best.start >= own.start):
		return own
	case best == nil && isHead && b.mayClosePartition(q):
		return nil
	case best == nil, best.start == Never && !isHead:
		// No nodes are reserved. Otherwise one job without a time limit would block all others without one.
		best = &backfillReservation{job: q.job.ID, class: q.class, place: q.place, start: Never, end: Never, round: b.state.round}
	}
	b.timeline.remove(own)
	b.timeline.insert(q.withOwn(nil), best)
	return best
}

// mayClosePartition reports whether a head for which no time was found keeps all later jobs of its partition waiting.
// That is wrong if the job may never fit between advance reservations, or if other jobs have the rest of a pool's maximum.
func (b *backfiller) mayClosePartition(q *query) bool {
	return !b.idx.hasGapShorterThan(q.endAt(b.now)-b.now) && !slices.ContainsFunc(b.idx.nodePools, (*nodePool).hasFewerMachinesThanNames)
}

// reserveAnew removes a job's reservation and makes another in the same turn. q has no reservation.
func (b *backfiller) reserveAnew(q *query, shapes []classShape, old *backfillReservation, isHead bool) *backfillReservation {
	b.timeline.remove(old)
	if isHead {
		b.heads-- // It was counted with the old reservation.
	}
	return b.reserve(q, shapes, isHead)
}

// reserveForRestart reserves the replacement nodes of a restarting job. It returns their start time, or Never.
func (b *backfiller) reserveForRestart(q *query, s *classShape) Time {
	b.heads++
	if b.heads > b.limits.Reservations {
		return Never
	}
	r := b.find(q, s)
	if r == nil {
		return Never
	}
	b.timeline.insert(q, r)
	return r.start
}

// cancel removes the reservation of a job that turns out to wait for a quota. r may be nil.
func (b *backfiller) cancel(r *backfillReservation) {
	b.timeline.remove(r)
	if r != nil && !r.firm {
		b.state.improved = true
	}
}

// withinLimits reports whether the policy and the bound on reservations allow one for the job.
func (b *backfiller) withinLimits(q *query, isHead bool) bool {
	if isHead {
		return b.limits.Policy != FIFO && b.heads <= b.limits.Reservations
	}
	if b.limits.Policy == FIFO || b.limits.Policy == EASY {
		return false
	}
	return !b.hasAhead(q, b.limits.Reservations+b.heads+b.elements)
}

// hasAhead reports whether at least n reservations belong to jobs ahead of the query's job.
func (b *backfiller) hasAhead(q *query, n int) bool {
	all := b.state.reservations
	return n <= 0 || (len(all) >= n && all[n-1].place.compare(q.place) < 0)
}

// claimRefresh reports whether an earlier start is searched for in this pass, and counts the search.
//
// The head of a partition gains from every early end. Other jobs keep their start time: they still start as soon as
// they fit, and until then short jobs fill the gap. If all reservations followed every early end, no gaps would be left.
func (b *backfiller) claimRefresh(own *backfillReservation, isHead bool) bool {
	newRound := own.round != b.state.round
	headMayGain := isHead && own.start > b.now+soon && (newRound || b.state.improved)
	if !headMayGain {
		if own.start != Never || !newRound {
			return false
		}
		if b.refreshes >= b.limits.Refreshes {
			b.postponed = true
			return false
		}
		b.refreshes++
	}
	own.round = b.state.round
	return true
}

// admitNextElement reports whether the array element behind reservation r gets a turn too, and counts it. Elements
// get reservations as so many jobs would, up to the array's throttle. r may be nil.
func (b *backfiller) admitNextElement(q *query, r *backfillReservation) bool {
	if r == nil || r.start == Never || b.elements >= b.limits.Reservations {
		return false
	}
	c := q.class
	next := c.element + r.elements()
	if next >= min(q.job.Elements, c.placed+maxReservedElements) {
		return false
	}
	if b.quotas.throttleReached(c, r.partition, next-c.placed) {
		return false
	}
	b.elements++
	return true
}

// findInPartitions returns the earliest reservation in any of a job's partitions, unbooked; nil if there is none.
func (b *backfiller) findInPartitions(q *query, shapes []classShape, isHead bool) (best *backfillReservation) {
	for i := range shapes {
		s := &shapes[i]
		hasOtherHead := isHead && s.part.head != 0
		if s.usable() && !s.part.closed && !hasOtherHead {
			best = earlier(best, b.findInPartition(q, s))
		}
	}
	return best
}

// findInPartition returns the earliest reservation over the advance reservations that the job may use.
func (b *backfiller) findInPartition(q *query, s *classShape) (best *backfillReservation) {
	for _, w := range b.idx.reservationsFor(q.class) {
		best = earlier(best, b.find(q.in(w), s))
	}
	return best
}

// earlier returns the reservation that starts first, a on a tie. Either may be nil.
func earlier(a, b *backfillReservation) *backfillReservation {
	if a == nil || (b != nil && b.start < a.start) {
		return b
	}
	return a
}

// find returns an unbooked reservation for the earliest time at which a shape fits; nil if there is none.
func (b *backfiller) find(q *query, s *classShape) *backfillReservation {
	s = s.withSpares()
	eligible, ok := b.finder.eligibleSlots(q, s, b.idx.up)
	if !ok {
		return nil
	}
	start, picks := b.finder.earliest(q, s, eligible)
	if picks != nil && q.own != nil && len(q.job.Draws) > 0 {
		// The job would lose a reservation that is due before its quotas have capacity.
		if at, _ := b.quotas.earliestStart(q, s.part.Name, &q.own.use, start); at > start {
			start, picks = at, b.finder.picksAt(q, s, eligible, at)
		}
	}
	if picks == nil {
		return nil
	}
	return b.newReservation(q, s, start, picks)
}

// newReservation returns an unbooked reservation of the picked nodes.
func (b *backfiller) newReservation(q *query, s *classShape, start Time, picks []pick) *backfillReservation {
	picks = slices.Clone(picks)
	units := s.ranked(picks)
	r := &backfillReservation{
		job: q.job.ID, class: q.class, place: q.place, partition: s.part.Name,
		start: start, end: q.endAt(start), whole: s.whole, round: b.state.round,
		firm: q.preempting || (q.firm && !q.restarting),
	}
	if q.within != nil {
		r.within, r.withinLends = q.within.Name, q.within.Lend
	}
	if r.firm || len(q.job.Draws) > 0 {
		r.use = b.idx.useOf(s, picks, nil, q.budgetS())
	}
	for i, p := range picks {
		n, component := b.idx.nodes[p.slot], s.of(p.component)
		need := component.share(units[i])
		if component.uneven != nil {
			need = component.fixed // The search at the start asks every node for the largest share.
		}
		if component.memoryAll {
			need.memory = n.MemoryMB
		}
		r.nodes = append(r.nodes, n)
		r.needs = append(r.needs, component.on(n, need))
	}
	return r
}

// nodesComeLast is for a job that is over a quota now. It reports whether the quotas will have capacity by the time
// that the job's nodes are free: the job then waits for nodes, and gets a reservation. It may update short.
func (b *backfiller) nodesComeLast(q *query, s *classShape, short *shortfall) bool {
	r := q.own
	if r == nil {
		r = b.prospect(q, s, short)
	}
	if r == nil || r.firm || len(r.nodes) == 0 || r.partition != s.part.Name {
		return false
	}
	if r.start <= b.now+soon {
		onReservedNodes := b.quotas.check(q, r.partition, r.use)
		if onReservedNodes == nil {
			return false // The job was tried on other nodes, which count for more.
		}
		short.waitFor(onReservedNodes)
	}
	if !b.quotas.haveCapacityBy(q, r.partition, &r.use, r.start) {
		return false
	}
	s.prospectAt = 0
	return true
}

// prospect returns the reservation that a job would get if its quotas had capacity. It returns nil if the job needs
// none, would get none, or was searched for lately.
func (b *backfiller) prospect(q *query, s *classShape, short *shortfall) *backfillReservation {
	switch {
	case b.limits.Policy != Promises, b.now < s.prospectAt, short.quota.hasMaxWaiters():
		return nil
	case b.prospects >= b.limits.Reservations, b.hasAhead(q, b.limits.Reservations+b.elements):
		return nil
	}
	b.prospects++
	r := b.findInPartition(q, s)
	s.prospectAt = b.now + prospectInterval
	s.neverHasNodes = r == nil
	if r == nil || r.start <= b.now+soon || r.start == Never {
		return nil
	}
	return r
}

// finish returns the reservations for Decisions. At the end of a sweep over the queue it first removes those whose
// jobs were eligible and did not renew them.
func (b *backfiller) finish(jobs map[JobID]*job, sweepEnded bool) (all []Reservation) {
	for _, r := range slices.Clone(b.state.reservations) {
		if sweepEnded && !r.seen && jobs[r.job].wake == 0 {
			b.timeline.remove(r)
			continue
		}
		if sweepEnded {
			r.seen = false
		}
		if len(r.nodes) > 0 {
			next := r.exported()
			next.Further = len(all) > 0 && all[len(all)-1].Job == r.job
			all = append(all, next)
		}
	}
	return all
}
