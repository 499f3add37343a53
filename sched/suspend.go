package sched

import "slices"

// maxLenderSearches bounds the jobs for which suspension is tried in one pass. It is above maxVictimSearches: these jobs start at once.
const maxLenderSearches = 16

// suspender starts a job that does not fit on the CPUs of running jobs, the lenders, which are suspended meanwhile.
// It suspends as few as possible. Lenders keep their memory and all other devices.
type suspender struct {
	inventory *inventory
	ledger    *ledger
	timeline  *timeline
	fitter    *fitter
	quotas    *quotaHolds
	victims   *victimSearch
	starter   *starter
	decisions *Decisions

	searches int
	// postponed is set if a job's first search was left to a later pass.
	postponed bool
}

// tryToStart reports whether it started the job.
func (su *suspender) tryToStart(q *query, shapes []classShape) bool {
	if !su.claimSearch(q) {
		return false
	}
	// Without its own reservation the job respects only those of the jobs ahead of it.
	su.timeline.remove(q.own)
	borrower := q.withOwn(nil).asPreemptor()
	for i := range shapes {
		s := &shapes[i]
		if !s.usable() || s.part.closed || su.quotas.checkLeast(borrower, s) != nil {
			continue
		}
		for _, w := range q.allowedReservations(su.ledger.idx) {
			if su.startIn(borrower.in(w), s) {
				su.timeline.bookRemainingElements(q.own, su.decisions.lastPlacement().Groups)
				return true
			}
		}
	}
	if q.own != nil {
		su.timeline.book(q.own)
	}
	q.class.lenderSearchRound = su.timeline.state.round + 1
	return false
}

// claimSearch reports whether lenders are searched for the job in this pass, and counts the search.
func (su *suspender) claimSearch(q *query) bool {
	failedInThisRound := q.class.lenderSearchRound == su.timeline.state.round+1
	urgent := q.firm || q.own.awaitsOnlyVictims(su.ledger.now)
	if (failedInThisRound && !urgent) || !su.victims.anySuspendable() {
		return false
	}
	if su.searches >= maxLenderSearches {
		su.postponed = su.postponed || q.class.lenderSearchRound == 0
		return false
	}
	su.searches++
	return true
}

// startIn chooses lenders, and starts the job as if their CPUs were free.
func (su *suspender) startIn(q *query, s *classShape) bool {
	now := su.ledger.now
	candidates := su.victims.suspendable(q, now)
	if len(candidates) == 0 {
		return false
	}
	lenders, _ := su.victims.choose(q, s.withSpares(), now, candidates)
	if len(lenders) == 0 {
		return false
	}
	ids := jobsOf(lenders)
	var slots []int
	for _, lender := range lenders {
		slots = slices.AppendSeq(slots, su.inventory.slotsOf(lender.Claim))
	}
	for _, slot := range slots {
		su.ledger.lendCPUs(slot, ids)
	}
	started, _ := su.starter.startOn(q, s, su.fitter.search(q, s))
	for _, slot := range slots {
		su.ledger.reclaimCPUs(slot, ids)
	}
	if started {
		su.ledger.cpusLent = true
		placement := su.decisions.lastPlacement()
		placement.Suspends = su.lendersTo(placement, ids)
	}
	return started
}

// lendersTo returns the lenders whose CPUs a placement really uses.
func (su *suspender) lendersTo(p *Placement, lenders map[JobID]bool) (used []JobID) {
	for _, g := range slices.Concat(p.Groups, p.Spares) {
		for _, id := range g.Nodes {
			for _, a := range su.inventory.nodes[id].allocations {
				if lenders[a.job] && a.cpus.Overlaps(g.CPUs) && !slices.Contains(used, a.job) {
					used = append(used, a.job)
				}
			}
		}
	}
	return used
}
