package sched

import "slices"

const (
	// maxVictimSearches bounds the jobs for which victims are searched in one pass. Each search tries many sets of victims.
	maxVictimSearches = 4
	// victimSearchInterval is when a fruitless search is repeated at the latest, in milliseconds. Exempt jobs become preemptible with time.
	victimSearchInterval Time = 60_000
	// maxElementWork bounds the array elements that preempt at once, times the nodes of the cluster: each element searches all nodes.
	maxElementWork = 100_000
)

// preemptor decides which running jobs are ended for a blocked job, and reserves their nodes for it.
type preemptor struct {
	now       Time
	idx       *index
	victims   *victimSearch
	backfill  *backfiller
	timeline  *timeline
	finder    *startFinder
	quotas    *quotaHolds
	decisions *Decisions

	searches int
	// postponed is set if a job's first search was left to a later pass.
	postponed bool
}

// improve replaces a job's backfill reservation r, which may be nil, if preemption gets the job its nodes sooner.
// It returns the reservation that the job has afterwards. q has no reservation of its own.
func (p *preemptor) improve(q *query, shapes []classShape, r *backfillReservation, isHead bool) *backfillReservation {
	due := r.awaitsOnlyVictims(p.now)
	if !p.claimSearch(q, due) {
		return r
	}
	withPools := q.withOpen(p.idx.takesOrCold()) // No job is preempted for a node that a pool can add.
	better := p.preemptNow(withPools, shapes)
	if better == nil && r != nil && r.victims == nil {
		better = p.planPreemption(withPools, shapes, r.start)
	}
	switch {
	case better == nil && due: // The planned victims cannot be preempted after all.
		return p.backfill.reserveAnew(q, shapes, r, isHead)
	case better == nil:
		return r
	}
	q.class.victimSearchRound = 0
	holder := *q
	holder.firm = better.firm
	p.timeline.remove(r)
	p.timeline.insert(&holder, better)
	return better
}

// claimSearch reports whether victims are searched for the job in this pass, and counts the search. due is set if the
// job's reservation awaits only its planned victims.
func (p *preemptor) claimSearch(q *query, due bool) bool {
	c := q.class
	if !c.preempts {
		return false
	}
	round := p.timeline.state.round + 1
	searchedLately := c.victimSearchRound == round && p.now < c.victimSearchAt
	if searchedLately && !due {
		return false
	}
	if p.searches >= maxVictimSearches {
		p.postponed = p.postponed || c.victimSearchRound == 0
		return false
	}
	hasVictims := func(w *advanceReservation) bool { return p.victims.anyPreemptibleBy(q.in(w)) }
	if !due && !slices.ContainsFunc(p.idx.reservationsFor(c), hasVictims) {
		return false
	}
	p.searches++
	c.victimSearchRound, c.victimSearchAt = round, p.now+victimSearchInterval
	return true
}

// runOption is one place where a job may run: a partition's shape with spares, and an advance reservation or none.
type runOption struct {
	shape  *classShape
	within *advanceReservation
}

func (p *preemptor) runOptions(c *class, shapes []classShape) (options []runOption) {
	for i := range shapes {
		if !shapes[i].usable() {
			continue
		}
		for _, w := range p.idx.reservationsFor(c) {
			options = append(options, runOption{shapes[i].withSpares(), w})
		}
	}
	return options
}

// preemptNow decides a preemption in the first place where that works. It returns the job's firm reservation,
// unbooked; nil if there is none.
func (p *preemptor) preemptNow(q *query, shapes []classShape) *backfillReservation {
	for _, option := range p.runOptions(q.class, shapes) {
		if r := p.preemptForElements(*q.in(option.within).asPreemptor(), option.shape); r != nil {
			return r
		}
	}
	return nil
}

// preemptForElements chooses victims for a job, or for as many elements of an array as its budget and quotas allow.
func (p *preemptor) preemptForElements(q query, s *classShape) *backfillReservation {
	grace := longestGrace(p.victims.terminable(&q, p.now))
	if grace == 0 {
		return nil
	}
	q.evicted = map[JobID]bool{}
	start, budget := p.now+grace, q.job.PreemptS
	wanted := max(1, min(int(q.job.Elements)-int(q.class.element), maxElementWork/len(p.idx.nodes)))
	decision := Preemption{Job: q.job.ID, Attempt: q.job.Attempt}
	var elements []*backfillReservation
	for len(elements) < wanted {
		victims, picks := p.victims.choose(&q, s, start, p.victims.preemptible(&q, p.now))
		victims = slices.DeleteFunc(victims, func(v victim) bool { return v.Yields.Suspends }) // That waits for the start.
		noVictims := len(victims) == 0 && len(elements) == 0
		if picks == nil || noVictims || totalCost(victims) > budget {
			break
		}
		r := p.backfill.newReservation(&q, s, start, picks)
		if p.quotas.check(&q, r.partition, r.use) != nil {
			break
		}
		p.timeline.book(r) // The next element must leave these nodes alone.
		elements = append(elements, r)
		budget -= totalCost(victims)
		for _, id := range p.victims.take(victims) {
			decision.Victims = append(decision.Victims, id)
			q.evicted[id] = true
		}
	}
	if len(elements) == 0 {
		return nil
	}
	r := p.mergeElements(elements)
	decision.Nodes = r.nodeIDs()
	p.decisions.Preemptions = append(p.decisions.Preemptions, decision)
	return r
}

// mergeElements removes the reservations of an array's elements from the timeline, and returns one for them all.
func (p *preemptor) mergeElements(elements []*backfillReservation) *backfillReservation {
	merged := *elements[0]
	merged.nodes, merged.needs, merged.idx = nil, nil, nil
	merged.extraElements = len(elements) - 1
	for _, r := range elements {
		p.timeline.remove(r)
		merged.nodes = append(merged.nodes, r.nodes...)
		merged.needs = append(merged.needs, r.needs...)
	}
	return &merged
}

// planPreemption returns an unbooked reservation before a deadline that counts on a later preemption: when the jobs that
// cannot be preempted have ended, or an exempt time is over. Without it the job would be reserved the end of all those
// jobs, and every shorter job would pass it. The victims get no notice until the reservation is due.
func (p *preemptor) planPreemption(q *query, shapes []classShape, deadline Time) (best *backfillReservation) {
	for _, option := range p.runOptions(q.class, shapes) {
		if r := p.planPreemptionIn(q.in(option.within), option.shape, deadline); r != nil {
			best, deadline = r, r.start
		}
	}
	return best
}

func (p *preemptor) planPreemptionIn(q *query, s *classShape, deadline Time) *backfillReservation {
	eligible, ok := p.finder.eligibleSlots(q, s, q.openSlots(p.idx))
	if !ok {
		return nil
	}
	candidates := p.victims.preemptible(q, Never)
	candidatesAt := func(at Time) []victim {
		return slices.DeleteFunc(slices.Clone(candidates), func(v victim) bool { return v.Yields.From > at })
	}
	times := append(p.finder.eventTimes(q, eligible), p.now)
	for _, v := range candidates {
		times = append(times, max(v.Yields.From, p.now))
	}
	times = slices.DeleteFunc(times, func(at Time) bool { return at >= deadline && at > p.now })
	start, picks := firstFit(p.now, times, func(at Time) []pick {
		return p.finder.picksAt(q.assuming(jobsOf(candidatesAt(at))), s, eligible, at)
	})
	if picks == nil || start == p.now { // Preempting now was just tried.
		return nil
	}
	victims, picks := p.victims.choose(q, s, start, candidatesAt(start))
	if len(victims) == 0 || totalCost(victims) > q.job.PreemptS || start+longestGrace(victims) >= deadline {
		return nil
	}
	r := p.backfill.newReservation(q, s, start, picks)
	r.victims, r.grace = jobsOf(victims), longestGrace(victims)
	return r
}

// preemptForReplacements preempts jobs to replace the lost nodes of a job, if they have ended before a deadline.
func (p *preemptor) preemptForReplacements(q *query, s *classShape, deadline Time) {
	j := q.job
	if j.PreemptS == 0 || p.searches >= maxVictimSearches {
		return
	}
	candidates := p.victims.terminable(q, p.now)
	start := p.now + longestGrace(candidates)
	if len(candidates) == 0 || start >= deadline {
		return
	}
	if isRunning := j.Keep == nil; isRunning && q.endAt(p.now) != Never { // Its time runs on during the grace period.
		q = q.endingBy(start, q.endAt(p.now))
	}
	p.searches++
	q = q.evicting(p.victims.notifiedFor(j.ID)) // Nodes are lost one by one, and no loss waits for the victims of another.
	victims, picks := p.victims.choose(q, s, start, candidates)
	if len(victims) == 0 || totalCost(victims) > j.PreemptS {
		return
	}
	decision := Preemption{Job: j.ID, Attempt: j.Attempt, Victims: p.victims.take(victims)}
	for _, picked := range picks {
		decision.Nodes = append(decision.Nodes, p.idx.nodes[picked.slot].ID)
	}
	p.decisions.Preemptions = append(p.decisions.Preemptions, decision)
}
