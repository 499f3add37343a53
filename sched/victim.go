package sched

import (
	"cmp"
	"iter"
	"slices"
	"sort"
)

const (
	// maxVictimRemovals bounds the attempts to do with one victim less. The victims with most to lose are tried first.
	maxVictimRemovals = 64
	// restartCostS is the least work that preemption costs, in seconds. Smaller losses count as equal.
	restartCostS = 60
)

// preemptionState is what preemption remembers between passes.
type preemptionState struct {
	// notices has the running jobs that were told of their preemption.
	notices map[JobID]preemptionNotice
	// nextExemptionEnd is when the next running job becomes preemptible, if a pending job could use that; else 0.
	nextExemptionEnd Time
}

// preemptionNotice says for which job a victim is preempted, and when it has ended at the latest.
type preemptionNotice struct {
	forJob JobID
	ends   Time
}

// noteClaim records or clears the preemption notice of a claim. It returns the claim with its end moved up to the end
// of the grace time. now is 0 in a view that has not planned yet.
func (s *preemptionState) noteClaim(c Claim, now Time) Claim {
	if c.Yields == nil || c.Yields.For == 0 {
		delete(s.notices, c.Job)
		return c
	}
	notice, known := s.notices[c.Job]
	if !known || notice.forJob != c.Yields.For {
		notice = preemptionNotice{forJob: c.Yields.For, ends: now + Time(c.Yields.GraceS)*1000}
		if now == 0 && c.End != Never {
			notice.ends = c.End
		}
		s.notices[c.Job] = notice
	}
	c.End = min(c.End, notice.ends)
	return c
}

// victim is a running job that can be preempted, now or when its exempt time is over.
type victim struct {
	*Claim
	// lostWork is the GPU-seconds since its last checkpoint. cost is the same, but at least that of a restart.
	lostWork, cost uint64
}

func newVictim(c *Claim, now Time) victim {
	since := c.Yields.SavedAt
	if c.Yields.Cancelled {
		since = c.Yields.Started
	}
	gpus := uint64(0)
	for _, g := range c.Groups {
		gpus += uint64(len(g.Nodes) * g.GPUs.Count())
	}
	lost := gpus * uint64(max(now-since, 0)/1000)
	return victim{Claim: c, lostWork: lost, cost: max(lost, gpus*restartCostS)}
}

// severity ranks what preemption does to the job, mildest first.
func (v victim) severity() int {
	switch {
	case v.Yields.Suspended:
		return 0
	case v.Yields.Suspends:
		return 1
	case !v.Yields.Cancelled:
		return 2
	}
	return 3
}

// compareVictims puts the cheapest victim first, and among equals the youngest.
func compareVictims(a, b victim) int {
	return cmp.Or(
		cmp.Compare(a.cost, b.cost),
		cmp.Compare(a.severity(), b.severity()),
		cmp.Compare(a.lostWork, b.lostWork),
		cmp.Compare(b.Yields.Started, a.Yields.Started),
		cmp.Compare(b.Job, a.Job),
	)
}

// preemptibleBy reports whether the query's job has the right to preempt the victim at a time.
func (v victim) preemptibleBy(q *query, at Time) bool {
	y := v.Yields
	if y.From > at {
		return false
	}
	if y.Within != "" && (q.within == nil || q.within.Name != y.Within) {
		return false
	}
	if q.within != nil && slices.Contains(y.Loans, q.within.Name) {
		return true
	}
	return slices.ContainsFunc(y.Kinds, func(kind string) bool { return q.job.mayPreempt(kind, y.Rank) })
}

// mayPreempt reports whether the job has the right to preempt one of a kind and a rank.
func (j *job) mayPreempt(kind string, rank uint32) bool {
	isOutranked := kind == j.Kind && rank != 0 && rank < j.Rank
	return isOutranked || slices.Contains(j.Preempts, kind)
}

func jobsOf(victims []victim) map[JobID]bool {
	jobs := make(map[JobID]bool, len(victims))
	for _, v := range victims {
		jobs[v.Job] = true
	}
	return jobs
}

// longestGrace returns how long it takes until the last of the victims has ended, in milliseconds.
func longestGrace(victims []victim) (grace Time) {
	for _, v := range victims {
		if !v.Yields.Suspends {
			grace = max(grace, Time(max(v.Yields.GraceS, 1))*1000)
		}
	}
	return grace
}

// totalCost returns the GPU-seconds that the preemption of the victims costs.
func totalCost(victims []victim) (sum uint64) {
	for _, v := range victims {
		sum += v.cost
	}
	return sum
}

// victimSearch finds the running jobs whose preemption lets a job fit. It decides nothing; preemptor and suspender do.
type victimSearch struct {
	now       Time
	inventory *inventory
	claims    map[JobID]*Claim
	state     *preemptionState
	timeline  *timeline
	finder    *startFinder

	// sorted caches all. taken has the victims that this pass has decided to end.
	sorted []victim
	taken  map[JobID]bool
}

// all returns every running job that can be preempted and has no notice yet, cheapest first.
func (vs *victimSearch) all() []victim {
	if vs.sorted != nil {
		return vs.sorted
	}
	vs.sorted = []victim{}
	for _, c := range vs.claims {
		if c.Yields == nil || c.Yields.For != 0 {
			continue
		}
		if c.Yields.From > vs.now {
			vs.state.nextExemptionEnd = min(cmp.Or(vs.state.nextExemptionEnd, Never), c.Yields.From)
		}
		vs.sorted = append(vs.sorted, newVictim(c, vs.now))
	}
	slices.SortFunc(vs.sorted, compareVictims)
	return vs.sorted
}

// take keeps victims from being chosen again in this pass, and returns their ids.
func (vs *victimSearch) take(victims []victim) (ids []JobID) {
	if vs.taken == nil {
		vs.taken = map[JobID]bool{}
	}
	for _, v := range victims {
		vs.taken[v.Job] = true
		ids = append(ids, v.Job)
	}
	return ids
}

// notifiedFor returns the victims that are already being preempted for a job.
func (vs *victimSearch) notifiedFor(job JobID) map[JobID]bool {
	victims := map[JobID]bool{}
	for id, notice := range vs.state.notices {
		if notice.forJob == job {
			victims[id] = true
		}
	}
	return victims
}

// anyPreemptibleBy reports whether the query's job could ever preempt one of the running jobs.
func (vs *victimSearch) anyPreemptibleBy(q *query) bool {
	return slices.ContainsFunc(vs.all(), func(v victim) bool { return v.preemptibleBy(q, Never) })
}

// anySuspendable reports whether some running job is preempted by suspension. Such jobs sort first.
func (vs *victimSearch) anySuspendable() bool {
	all := vs.all()
	return len(all) > 0 && all[0].Yields.Suspends
}

// terminable returns the jobs that may be ended for the query's job at a time, cheapest first.
func (vs *victimSearch) terminable(q *query, at Time) (found []victim) {
	for _, v := range vs.all() {
		if v.cost <= q.job.PreemptS && !vs.taken[v.Job] && !v.Yields.Suspends && v.preemptibleBy(q, at) {
			found = append(found, v)
		}
	}
	return found
}

// suspendable returns the jobs that may be suspended for the query's job at a time.
func (vs *victimSearch) suspendable(q *query, at Time) (found []victim) {
	for _, v := range vs.all() {
		if !v.Yields.Suspends {
			break
		}
		if v.preemptibleBy(q, at) && !vs.suspensionDelaysReservation(q, v) {
			found = append(found, v)
		}
	}
	return found
}

// preemptible returns the suspendable jobs, then the terminable ones.
func (vs *victimSearch) preemptible(q *query, at Time) []victim {
	return append(vs.suspendable(q, at), vs.terminable(q, at)...)
}

// suspensionDelaysReservation reports whether suspending the victim delays a reservation that the query respects.
// A suspended job ends later by the length of the suspension, on all of its nodes.
func (vs *victimSearch) suspensionDelaysReservation(q *query, v victim) bool {
	end := q.endAt(max(v.End, vs.now))
	for slot := range vs.inventory.slotsOf(v.Claim) {
		for _, b := range vs.timeline.bookingsOn(slot) {
			if b.job != q.job.ID && b.startsBefore(end) && q.mustRespect(b.backfillReservation) {
				return true
			}
		}
	}
	return false
}

// choose returns candidates whose preemption lets a shape fit at a time, and its nodes then. It prefers the first
// candidates, and then drops every victim that is not needed. It returns no victims if the shape fits without any,
// and no nodes if it does not fit even with all.
func (vs *victimSearch) choose(q *query, s *classShape, at Time, candidates []victim) ([]victim, []pick) {
	eligible, ok := vs.finder.eligibleSlots(q, s, q.openSlots(vs.inventory.idx))
	if !ok {
		return nil, nil
	}
	picksWithout := func(victims []victim) []pick {
		return slices.Clone(vs.finder.picksAt(q.assuming(jobsOf(victims)), s, eligible, at))
	}
	if picks := picksWithout(nil); picks != nil {
		return nil, picks
	}
	if picksWithout(candidates) == nil {
		return nil, nil
	}
	enough := 1 + sort.Search(len(candidates)-1, func(i int) bool { return picksWithout(candidates[:i+1]) != nil })
	picks := picksWithout(candidates[:enough])
	chosen := vs.runningOn(picks, candidates[:enough])

	last := len(chosen) - 1
	for i := last; i >= 0 && i > last-maxVictimRemovals; i-- {
		if i >= len(chosen) {
			continue
		}
		fewer := slices.Delete(slices.Clone(chosen), i, i+1)
		if other := picksWithout(fewer); other != nil {
			chosen, picks = vs.runningOn(other, fewer), other
		}
	}
	return chosen, picks
}

// runningOn returns the victims that run on any of the picked nodes.
func (vs *victimSearch) runningOn(picks []pick, victims []victim) (found []victim) {
	picked := newBitset(len(vs.inventory.idx.nodes))
	for _, p := range picks {
		picked.set(p.slot)
	}
	for _, v := range victims {
		for slot := range vs.inventory.slotsOf(v.Claim) {
			if picked.has(slot) {
				found = append(found, v)
				break
			}
		}
	}
	return found
}

// slotsOf yields the slots of a claim's nodes.
func (inv *inventory) slotsOf(c *Claim) iter.Seq[int] {
	return func(yield func(int) bool) {
		for _, g := range c.Groups {
			for _, id := range g.Nodes {
				if n := inv.nodes[id]; n != nil && !yield(n.slot) {
					return
				}
			}
		}
	}
}
