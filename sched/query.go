package sched

// query is the job for which nodes are searched, and the assumptions of that search. The parts of the planner take
// it as an argument and never change it: a method that varies an assumption returns a copy.
type query struct {
	job   *job
	class *class
	// place is the position of the job, or of one of its array elements, in the queue order.
	place position
	// limitS is the job's time limit in seconds.
	limitS uint32
	// firm is set while victims are being preempted for the job. It then respects only other firm reservations.
	firm bool
	// preempting lets the job ignore the backfill reservations of jobs that it could preempt once they ran.
	preempting bool
	// restarting is set for a job that lost a node and keeps the others. It may use its reservation's spares.
	restarting bool
	// isOutside is set once the job is known to run in no advance reservation.
	isOutside bool
	// isUninterrupted is set to search for nodes on which a job with leeway needs none.
	isUninterrupted bool
	// own is the job's backfill reservation; nil if it has none.
	own *backfillReservation
	// within is the advance reservation in which the job would run; nil for none.
	within *advanceReservation
	// victims are running jobs assumed to be preempted now: ended, or suspended where their mode says so.
	victims map[JobID]bool
	// evicted are running jobs that were already chosen to end for this job, or for earlier elements of its array.
	evicted map[JobID]bool
	// open has the slots that the job may take, if cold nodes are among them; nil stands for index.takes. It is a
	// pointer because every turn allocates queries, and a slice would put them into a larger size class.
	open *bitset
}

// openSlots returns the slots that take the job.
func (q *query) openSlots(x *index) bitset {
	if q.open != nil {
		return *q.open
	}
	return x.takes
}

// exclusiveUser and leavesWithinS are those of the job's request, if the query has a job.
func (q *query) exclusiveUser() string {
	if q.job == nil {
		return ""
	}
	return q.job.Request.ExclusiveUser
}

func (q *query) leavesWithinS() uint32 {
	if q.job == nil {
		return 0
	}
	return q.job.Request.LeavesWithinS
}

func (q *query) isDisplaced() bool { return q.job != nil && q.job.Displaced || q.continuesRun() }

// withOpen returns the query that may take these slots.
func (q query) withOpen(slots bitset) *query {
	q.open = &slots
	return &q
}

// queryFor returns the query of a queued job that has no backfill reservation.
func queryFor(j *job) *query {
	return &query{job: j, class: j.class, place: j.position(), limitS: j.TimeLimitS}
}

// in returns the query for a run in an advance reservation; nil stands for none.
func (q query) in(w *advanceReservation) *query {
	q.within, q.isOutside = w, w == nil
	return &q
}

// withOwn returns the query with another backfill reservation, or with none.
func (q query) withOwn(r *backfillReservation) *query {
	q.own = r
	return &q
}

// asPreemptor returns the query with preempting set.
func (q query) asPreemptor() *query {
	q.preempting = true
	return &q
}

// assuming returns the query under the assumption that the victims are preempted now.
func (q query) assuming(victims map[JobID]bool) *query {
	q.victims = victims
	return &q
}

// evicting returns the query under the assumption that some jobs have ended.
func (q query) evicting(jobs map[JobID]bool) *query {
	q.evicted = jobs
	return &q
}

// endingBy returns the query with the time limit that is left between two times.
func (q query) endingBy(start, end Time) *query {
	q.limitS = uint32(max(1, (end-start)/1000))
	return &q
}

// endAt returns when the job has left its nodes if it starts at the given time: at its time limit, or at the end of its
// reservation if that caps it. So it delays no job that is planned after that reservation.
func (q *query) endAt(start Time) Time {
	if q.within != nil && q.hasLeeway() && q.job.Leeway.OwnEnd {
		return min(q.limitAt(start), q.within.endAfter(start))
	}
	return q.limitAt(start)
}

// limitAt returns when the job reaches its whole time limit if it starts at the given time.
func (q *query) limitAt(start Time) Time {
	if start == Never {
		return Never
	}
	return endOf(start, q.limitS)
}

// mustRespect is the backfill rule: it reports whether the job must not delay a backfill reservation.
//
// A job without a reservation respects those of the jobs ahead of it. A job with one may start early only if it
// delays no other reservation, except those behind it without a start time: they may be waiting for this very job.
func (q *query) mustRespect(r *backfillReservation) bool {
	switch {
	case r == q.own:
		return false
	case r.firm:
		return true
	case q.firm:
		return false
	case q.preempting && q.couldPreempt(r), q.passesBorrowers() && r.within != q.within.Name:
		return false
	case q.own != nil && r.start != Never && !q.continuesRun():
		return true
	}
	return r.place.compare(q.place) < 0
}

// continuesRun reports whether the job is a run that was interrupted. Such a job takes nodes that become free sooner than expected, even
// if jobs behind it were planned there in the meantime, and it may use the spares of its advance reservation.
func (q *query) continuesRun() bool { return q.job != nil && q.job.Leeway.Others && q.job.Attempt > 1 }

// passesBorrowers reports whether the job is an interrupted run in a reservation that lends its nodes. It does not wait for
// the jobs that are planned there only to borrow them.
func (q *query) passesBorrowers() bool {
	return q.within != nil && q.within.Lend && q.within.confines() && q.continuesRun()
}

// couldPreempt reports whether the job could preempt the job of a backfill reservation as soon as that one ran.
func (q *query) couldPreempt(r *backfillReservation) bool {
	eitherLends := r.withinLends || (q.within != nil && q.within.Lend)
	sameReservation := q.within != nil && q.within.Name == r.within
	if eitherLends && !sameReservation {
		return !r.withinLends // A lending reservation's own jobs preempt its borrowers, never the reverse.
	}
	return r.class.kind != "" && q.job.mayPreempt(r.class.kind, r.class.rank)
}

// respectsAllUpTo reports whether the job simply respects every backfill reservation up to a position.
func (q *query) respectsAllUpTo(last position) bool {
	return q.own == nil && !q.firm && !q.preempting && !q.passesBorrowers() && last.compare(q.place) < 0
}

// allowedReservations returns the advance reservations in which the job may start now, in the order to try them.
// A job that preempts the borrowers of a reservation must start in that one. Anywhere else it would be a borrower
// itself, and its victims could preempt it in turn.
func (q *query) allowedReservations(x *index) []*advanceReservation {
	all := x.reservationsFor(q.class)
	if q.own == nil || !q.own.firm || !q.own.withinLends {
		return all
	}
	for i, w := range all {
		if w != nil && w.Name == q.own.within {
			return all[i : i+1]
		}
	}
	return all
}

// endOf returns when a job that starts at the given time reaches its time limit.
func endOf(start Time, limitS uint32) Time {
	if limitS == Unlimited || limitS == 0 {
		return Never
	}
	return start + Time(limitS)*1000
}
