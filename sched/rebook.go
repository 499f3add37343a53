package sched

import (
	"math"
	"slices"
)

// rebooker begins a pass: it puts the backfill reservations of earlier passes back on the timeline, as far as they
// are still valid. A job whose reservation is dropped gets a new one in its turn.
type rebooker struct {
	now       Time
	inventory *inventory
	jobs      map[JobID]*job
	state     *backfillState
	notices   map[JobID]preemptionNotice
	timeline  *timeline
	finder    *startFinder
	victims   *victimSearch
	backfill  *backfiller

	// checksAll is set once a reservation has moved with the clock, because a job overruns or a node is still stopping.
	// The reservations behind it may now overlap it on nodes that did not change, and would keep its job waiting.
	checksAll bool
}

// rebook books the valid reservations. Only the policy Promises keeps reservations between passes.
func (rs *rebooker) rebook(policy Policy) {
	state := rs.state
	old := state.reservations
	state.reservations = nil
	if policy != Promises {
		state.improved = false
		return
	}
	preempting := rs.preemptingJobs()
	for _, r := range dropOvertakers(rs.sortPending(old)) {
		// Such a job has lost one of the freed nodes, and may wait hours for another. It must not keep the rest from jobs ahead of it.
		hasPreemptedInVain := r.isRebuilt && r.start > rs.now+soon && !slices.Contains(preempting, rs.jobs[r.job])
		if !hasPreemptedInVain && rs.revalidate(r) {
			rs.timeline.book(r)
		}
	}
	if len(state.reservations) < len(old) {
		state.improved = true // What was dropped is free for other jobs.
	}
	for _, j := range preempting {
		rs.reserveFreedNodes(j)
	}
	if state.improved && state.settled {
		state.round++
		state.improved, state.settled = false, false
	}
}

// sortPending returns, in the present queue order, the reservations whose jobs are still pending with the same
// request. It reuses the memory of old.
func (rs *rebooker) sortPending(old []*backfillReservation) []*backfillReservation {
	pending := old[:0]
	for i, r := range old {
		j := rs.jobs[r.job]
		if j == nil || j.Keep != nil || j.class == nil || j.class.key != r.class.key {
			continue
		}
		if j.wake != 0 && j.wake != j.deferred { // Held, or waiting for its begin time.
			continue
		}
		r.class, r.place, r.lastIndex = j.class, j.position(), i
		if n := len(pending); n > 0 && pending[n-1].job == r.job { // Array elements move up as others start.
			r.place.element = pending[n-1].place.element + pending[n-1].elements()
			if r.place.element >= j.Elements {
				continue
			}
		}
		pending = append(pending, r)
	}
	slices.SortFunc(pending, func(a, b *backfillReservation) int { return a.place.compare(b.place) })
	return pending
}

// dropOvertakers drops the reservations of jobs that moved ahead of other jobs with reservations. Without its
// reservation such a job may take what was reserved for the jobs that it passed.
func dropOvertakers(ordered []*backfillReservation) []*backfillReservation {
	lowestBehind := math.MaxInt
	for i, r := range slices.Backward(ordered) {
		if r.lastIndex > lowestBehind && !r.firm {
			ordered[i] = nil
		}
		lowestBehind = min(lowestBehind, r.lastIndex)
	}
	return slices.DeleteFunc(ordered, func(r *backfillReservation) bool { return r == nil })
}

// revalidate reports whether a reservation can be kept. One that is due moves with the clock until its nodes are free.
func (rs *rebooker) revalidate(r *backfillReservation) bool {
	x := rs.inventory.idx
	q := queryFor(rs.jobs[r.job]).waiting()
	q.place, q.firm, q.victims = r.place, r.firm, r.victims
	if r.within != "" {
		q.within = x.reservationNamed(r.within)
		if q.within == nil {
			return false
		}
	}
	if !rs.finder.supply.hasHeadroomFor(q, r) {
		return false
	}
	if r.firm { // Further jobs are suspended for it once the notified victims have ended.
		q.victims = jobsOf(rs.victims.suspendable(q, rs.now))
		for id, notice := range rs.notices {
			q.victims[id] = notice.forJob == r.job
		}
	}
	if r.start > rs.now {
		return rs.stillFits(q, r, r.idx != x || rs.checksAll)
	}
	for _, start := range []Time{rs.now, rs.now + soon} {
		r.start, r.end = start, q.endAt(start)
		if rs.stillFits(q, r, true) {
			rs.checksAll = true
			return true
		}
	}
	return false
}

// stillFits reports whether the job fits on the reserved nodes at the reserved time. Without checkAll it checks only
// the nodes that changed since the last pass.
func (rs *rebooker) stillFits(q *query, r *backfillReservation, checkAll bool) bool {
	shapes := rs.inventory.shapesOf(q.class, q.job)
	i := slices.IndexFunc(shapes, func(s classShape) bool {
		return s.never.Code == None && (len(r.nodes) == 0 || s.part.Name == r.partition)
	})
	if i < 0 {
		return false
	}
	if !checkAll && !slices.ContainsFunc(r.nodes, func(n *node) bool { return n.touched }) {
		return true
	}
	x, s := rs.inventory.idx, shapes[i].withSpares()
	reserved := newBitset(len(x.nodes))
	for _, n := range r.nodes {
		if rs.inventory.nodes[n.ID] != n || !x.up.has(n.slot) || !s.slots().has(n.slot) {
			return false
		}
		reserved.set(n.slot)
	}
	if r.start == Never {
		return true // It cannot get worse, and a refresh finds a start time if there is one by now.
	}
	if checkAll || s.units > 1 || s.parts != nil {
		return rs.finder.picksAt(q, s, reserved, r.start) != nil
	}
	for _, n := range r.nodes {
		if n.touched && rs.finder.capacityAt(q, n.slot, s, r.start) == 0 {
			return false
		}
	}
	return true
}

// preemptingJobs returns the eligible jobs whose victims have been notified, in queue order. Restarting jobs with
// such victims are marked instead: restarter reserves for them.
func (rs *rebooker) preemptingJobs() (jobs []*job) {
	for _, notice := range rs.notices {
		j := rs.jobs[notice.forJob]
		switch {
		case j == nil:
		case j.Keep != nil:
			j.preemptingAttempt = j.Attempt
		case j.wake == 0 && !slices.Contains(jobs, j):
			jobs = append(jobs, j)
		}
	}
	slices.SortFunc(jobs, compareJobPositions)
	return jobs
}

// reserveFreedNodes makes sure that a job whose victims have been notified has a firm reservation. It has none if an
// earlier leader decided the preemption.
func (rs *rebooker) reserveFreedNodes(j *job) {
	q := queryFor(j).waiting()
	q.firm = true
	old := rs.timeline.reservationAt(q.place)
	if old != nil && old.firm {
		return
	}
	rs.timeline.remove(old)
	var best *backfillReservation
	shapes := rs.inventory.shapesOf(j.class, j)
	for i := range shapes {
		if shapes[i].never.Code != None {
			continue
		}
		for _, w := range rs.inventory.idx.reservationsFor(j.class) {
			within := q.in(w)
			lenders := jobsOf(rs.victims.suspendable(within, rs.now))
			best = earlier(best, rs.backfill.find(within.assuming(lenders), &shapes[i]))
		}
	}
	if best != nil && best.start != Never {
		best.isRebuilt = true
		rs.timeline.insert(q, best)
	}
}
