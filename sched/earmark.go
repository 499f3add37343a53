package sched

import (
	"cmp"
	"slices"
	"sort"
)

// Backfill on quotas. What a job that waits will need of its quotas is earmarked for it from the time at which they have room, as running jobs' limits tell;
// those behind it start only if they end before that, or fit beside it. That is done for jobs that are promised nodes, and for the first few that
// wait for each quota. No nodes are kept for these: others lose nothing by a limit that is not theirs. Earmarks last for one pass.

const (
	// waitersKept is for how many jobs that wait for one quota something is earmarked; earmarksKept bounds the other earmarks on it.
	waitersKept, earmarksKept = 8, 128
	// prospectAgain is after how long it is looked again when such a job could have nodes.
	prospectAgain Time = 60_000
)

// waiter is a job that waits for a quota, and when it has room.
type waiter struct {
	job  JobID
	room Time
	// further: another element of its array is before it.
	further bool
}

// tenure is what a job has of a quota at a time, until its end.
type tenure struct {
	job JobID
	end Time
	use Use
}

func (t *tenure) outlasts(at Time) bool { return t.end > at || t.end == Never }

// tenures are those of claims on one quota, by (end, job).
type tenures struct {
	all []tenure
	// from has for each the sum of it and all behind it; empty after a change.
	from []Use
}

// earmark is a tenure that has not begun. It begins Never if jobs without a time limit stand in its way: then it is kept from such jobs only.
type earmark struct {
	tenure
	start Time
	// taken is all that is in use of the quota when it has begun.
	taken Use
}

// count enters a claim under its quotas, or takes it out.
func (v *View) count(c *Claim, enter bool) {
	for _, d := range c.Draws {
		ts := v.tenures[d.Quota]
		if ts == nil {
			ts = &tenures{}
			v.tenures[d.Quota] = ts
		}
		t := tenure{c.Job, c.End, c.Use.atATime(d.Units)}
		i, found := slices.BinarySearchFunc(ts.all, t, func(a, b tenure) int { return cmp.Or(cmp.Compare(a.end, b.end), cmp.Compare(a.job, b.job)) })
		if enter {
			ts.all = slices.Insert(ts.all, i, t)
		} else if found {
			ts.all = slices.Delete(ts.all, i, i+1)
		}
		if ts.from = ts.from[:0]; len(ts.all) == 0 {
			delete(v.tenures, d.Quota)
		}
	}
}

// atATime is a use with some units of a licence, and without what no end gives back.
func (u Use) atATime(units uint64) Use {
	u.Units, u.GPUSeconds, u.CPUSeconds = units, 0, 0
	return u
}

// after returns what those have together that outlast a time.
func (ts *tenures) after(at Time) Use {
	if ts == nil {
		return Use{}
	}
	if n := len(ts.all); len(ts.from) == 0 {
		ts.from = append(ts.from, make([]Use, n+1)...)
		for i := n - 1; i >= 0; i-- {
			ts.from[i] = ts.from[i+1]
			ts.from[i].add(&ts.all[i].use)
		}
	}
	return ts.from[sort.Search(len(ts.all), func(i int) bool { return ts.all[i].outlasts(at) })]
}

// takenAt returns what the present job can't have of a quota at a time to come.
func (p *pass) takenAt(q *quota, at Time) Use {
	sum := p.v.tenures[q.Name].after(at)
	for i := range q.placed {
		if t := &q.placed[i]; t.outlasts(at) {
			sum.add(&t.use)
		}
	}
	for i := range q.held {
		for h, n := &q.held[i], 0; h.by.end > at && n <= h.by.more; n++ {
			sum.add(&h.use)
		}
	}
	for i := range q.earmarks {
		if e := &q.earmarks[i]; e.start <= at && e.outlasts(at) {
			sum.add(&e.use)
		}
	}
	return sum
}

// delayed returns the first earmark that would have no room beside a tenure which begins at a time, and for lack of what; nil if there is none.
func (q *quota) delayed(t *tenure, start Time) (*earmark, *measure) {
	if len(q.earmarks) == 0 || q.lacks(&q.peak, &t.use) == nil {
		return nil, nil
	}
	for i := range q.earmarks {
		if e := &q.earmarks[i]; e.start >= start && t.outlasts(e.start) {
			if m := q.lacks(&e.taken, &t.use); m != nil {
				return e, m
			}
		}
	}
	return nil, nil
}

// beside counts a tenure which begins at a time for the earmarks that begin while it lasts.
func (q *quota) beside(t *tenure, start Time) {
	for i := range q.earmarks {
		if e := &q.earmarks[i]; e.start >= start && t.outlasts(e.start) {
			e.taken.add(&t.use)
			q.peak.raise(&e.taken)
		}
	}
}

// roomIn tells whether a quota has room for the present job if it begins at a time to come.
func (p *pass) roomIn(d drawn, use *Use, at Time) bool {
	t, taken := tenure{end: p.endAt(at), use: use.atATime(d.units)}, p.takenAt(d.quota, at)
	if d.lacks(&taken, &t.use) != nil {
		return false
	}
	e, _ := d.delayed(&t, at)
	return e == nil
}

// opening returns when all of some quotas have room for the present job, not before a time. It is Never if that takes the end of jobs without a
// time limit, and false if no end would help.
func (p *pass) opening(draws []drawn, use *Use, at Time) (Time, bool) {
	for _, d := range draws {
		need, taken := *use, d.taken(p.ask.own)
		need.Units = d.units
		if d.beyond(&need).Code != None || d.lacks(&Use{GPUSeconds: taken.GPUSeconds, CPUSeconds: taken.CPUSeconds}, &need) != nil ||
			d.Code == ArrayLimit && d.lacks(&taken, &need) != nil {
			return Never, false // Elements of an array pass only each other.
		}
	}
	at = max(at, p.now+soon)
	for i := 0; i < len(draws) && at != Never; i++ {
		if d := draws[i]; !p.roomIn(d, use, at) {
			at, i = firstTime(p.ends(d.quota, at), func(at Time) bool { return at == Never || p.roomIn(d, use, at) }), -1
		}
	}
	return at, true
}

// ends returns the times after one at which a quota gets room, and Never.
func (p *pass) ends(q *quota, after Time) []Time {
	var times []Time
	if ts := p.v.tenures[q.Name]; ts != nil {
		for i := range ts.all {
			times = append(times, ts.all[i].end)
		}
	}
	for i := range q.placed {
		times = append(times, q.placed[i].end)
	}
	for i := range q.held {
		times = append(times, q.held[i].by.end)
	}
	for i := range q.earmarks {
		times = append(times, q.earmarks[i].end)
	}
	return append(slices.DeleteFunc(times, func(at Time) bool { return at <= after }), Never)
}

// nodesComeLast tells whether the quotas of the present job, of which one has no room now, will have by the time that its nodes are free. Then it waits for these.
func (p *pass) nodesComeLast(c *class, j *job, s *classShape) bool {
	r := p.ask.own
	if r == nil {
		r = p.prospect(c, j, s)
	}
	if r == nil || r.firm || len(r.nodes) == 0 || r.partition != s.part.Name {
		return false
	}
	draws := p.v.drawsIn(c, r.partition)
	if r.start <= p.now+soon && p.exceeds(draws, r.use).Code == None {
		return false // Other nodes were chosen for it, which count for more.
	}
	at, ever := p.opening(draws, &r.use, r.start)
	if !ever || at > max(r.start, p.now+soon) || slices.ContainsFunc(draws, func(d drawn) bool { return !p.roomIn(d, &r.use, at) }) {
		return false
	}
	s.lookAt = 0
	return true
}

// prospect returns what the present job would be promised if its quotas had room; nil if it needs no promise, would get none, or was looked at lately.
func (p *pass) prospect(c *class, j *job, s *classShape) (best *promise) {
	most := p.limits.Reservations
	if p.now < s.lookAt || p.limits.Policy != Promises || len(p.lack.of.waiters) >= waitersKept || p.prospects >= most ||
		len(p.v.promises) >= most+p.furthers && p.v.promises[most+p.furthers-1].place.compare(p.ask.place) < 0 {
		return nil
	}
	p.prospects++
	for _, in := range p.v.berthsOf(c) {
		p.inWindow(in)
		if r := p.reserve(j, s); r != nil && (best == nil || r.start < best.start) {
			best = r
		}
	}
	if s.lookAt, s.nowhere = p.now+prospectAgain, best == nil; s.nowhere || best.start <= p.now+soon || best.start == Never {
		return nil
	}
	return best
}

// earmarkPromised keeps for the present job what it will need when it begins as promised; nil is no promise.
func (p *pass) earmarkPromised(c *class, r *promise) {
	if r == nil || r.firm || len(r.nodes) == 0 || len(c.draws) == 0 {
		return
	}
	draws := p.v.drawsIn(c, r.partition)
	if at, ever := p.opening(draws, &r.use, r.start); ever {
		for _, d := range draws {
			p.earmark(d, &r.use, at)
		}
	}
}

// earmarkLacking keeps for the present job what a quota had no room for, if few before it wait for that quota. If nobody can say when it begins nothing is
// kept of its other quotas: it would be for ever.
func (p *pass) earmarkLacking(c *class) {
	q, use := p.lack.of, &p.lack.use
	if len(q.waiters) >= waitersKept || !slices.ContainsFunc(c.shapes, func(s classShape) bool { return s.never.Code == None && !s.nowhere }) {
		return
	}
	at, ever := p.opening(p.lack.draws, use, p.now)
	if !ever {
		return
	}
	q.waiters = append(q.waiters, waiter{p.ask.place.id, at, c.element > c.placed})
	for _, d := range p.lack.draws {
		if at != Never || !p.roomIn(d, use, at) {
			p.earmark(d, use, at)
		}
	}
}

func (p *pass) earmark(d drawn, use *Use, at Time) {
	if d.Code == ArrayLimit || len(d.earmarks) >= earmarksKept+len(d.waiters) {
		return
	}
	t := tenure{p.ask.place.id, p.endAt(at), use.atATime(d.units)}
	d.earmarks = append(d.earmarks, earmark{t, at, p.takenAt(d.quota, at)})
	d.beside(&t, at)
}
