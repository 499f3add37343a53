package sched

import "slices"

// maxHorizons bounds the bounds in time that are tried one by one for a job. Each costs a search for nodes.
const maxHorizons = 8

// Leeway says which bounds in time may cut a job's attempt short. With the zero value, its whole time limit must fit.
// The planner does not shorten the limit: the leader gives notice of maintenance, and Apply caps the attempt at other bounds.
type Leeway struct {
	// LeastS is for how many seconds the attempt must be able to run all the same.
	LeastS uint32
	// Maintenance lets it run into maintenance, OwnEnd into the end of its reservation, and Others into other reservations
	// and the end of a budget.
	Maintenance, OwnEnd, Others bool
}

// hasLeeway reports whether the query's job may run into some bound.
func (q *query) hasLeeway() bool {
	return q.job != nil && q.job.Leeway.LeastS > 0 && !q.isUninterrupted
}

// uninterrupted returns the query for a run that meets no advance reservation within its limit.
func (q query) uninterrupted() *query {
	q.isUninterrupted = true
	return &q
}

// clearUntil returns until when an advance reservation must allow a job that starts at a time.
func (q *query) clearUntil(w *advanceReservation, start Time) Time {
	end := q.limitAt(start)
	// A running job keeps its limit if its reservation is shortened. That must not cost it the replacement of a node.
	if isRunning := q.restarting && q.job.Keep == nil; isRunning && w == q.within && start != Never {
		return min(end, start+1)
	}
	if !q.hasLeeway() || start == Never {
		return end
	}
	leeway := q.job.Leeway
	mayRunInto := leeway.Others && w.ClaimOf == ""
	if w == q.within {
		mayRunInto = leeway.OwnEnd
	} else if w.Maintenance {
		mayRunInto = leeway.Maintenance
	}
	if mayRunInto {
		return min(end, endOf(start, leeway.LeastS))
	}
	if leeway.OwnEnd {
		return min(end, q.within.endAfter(start))
	}
	return end
}

// endAfter returns when the reservation's jobs that start at a time must have left; Never if they need not. w may be nil.
func (w *advanceReservation) endAfter(start Time) Time {
	if w == nil || w.Flex {
		return Never
	}
	if i := slices.IndexFunc(w.Spans, func(s Span) bool { return s.End > start }); i >= 0 {
		return w.Spans[i].End
	}
	return Never
}

// budgetS returns for how many seconds the job's budgets must last.
func (q *query) budgetS() uint32 {
	if q.job != nil && q.job.Leeway.Others {
		return min(q.limitS, q.job.Leeway.LeastS)
	}
	return q.limitS
}

// startBeforeBounds starts a job with leeway where it can run longest: on nodes without a bound if possible, and else on
// those whose bound comes last. A run that ends at a bound delays no backfill reservation that begins after it.
func (st *starter) startBeforeBounds(q *query, s *classShape) (started bool, short *shortfall) {
	now := st.ledger.now
	for _, horizon := range st.horizons(q) {
		upTo := q.uninterrupted()
		if horizon != Never {
			upTo = upTo.endingBy(now, horizon)
		}
		// On nodes without the bound, the job would run on beyond the time for which they were found free.
		picks := st.fitter.fitPreferred(upTo, s)
		// A job that may cross only maintenance must stay clear of the reservations after it, because maintenance may be called off.
		isClosed := func(p pick) bool { return st.fitter.calendar.closes(q, p.slot, now) }
		if picks != nil && (horizon == Never || st.endsAt(q, picks, horizon) && !slices.ContainsFunc(picks, isClosed)) {
			if started, _ = st.startOn(upTo, s, picks); started {
				return true, nil
			}
		}
	}
	return st.startOn(q, s, st.fitter.fitPreferred(q, s))
}

// horizons returns the times of the bounds that the job may run into, latest first, after Never for the run without any.
func (st *starter) horizons(q *query) []Time {
	now := st.ledger.now
	var times []Time
	for _, w := range st.ledger.idx.windows {
		at := w.startAfter(now)
		if w == q.within {
			at = w.endAfter(now)
		}
		if q.clearUntil(w, now) <= at && at < q.limitAt(now) {
			times = append(times, at)
		}
	}
	slices.Sort(times)
	times = slices.Compact(times)
	times = append(times[:min(len(times), maxHorizons)], Never)
	slices.Reverse(times)
	return times
}

// startAfter returns when the reservation next begins; Never if it does not.
func (w *advanceReservation) startAfter(at Time) Time {
	if i := slices.IndexFunc(w.Spans, func(s Span) bool { return s.Start > at }); i >= 0 {
		return w.Spans[i].Start
	}
	return Never
}

// endsAt reports whether a bound at a time ends the job on the picked nodes.
func (st *starter) endsAt(q *query, picks []pick, at Time) bool {
	now := st.ledger.now
	return q.within.endAfter(now) == at || slices.ContainsFunc(picks, func(p pick) bool {
		return slices.ContainsFunc(st.ledger.idx.reserved[p.slot], func(w *advanceReservation) bool {
			return w.excludes(p.slot, q) && w.startAfter(now) == at
		})
	})
}
