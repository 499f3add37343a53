package sched

import (
	"cmp"
	"slices"
	"sort"
)

const (
	// preemptions bounds the jobs for which claims are looked for in a pass.
	preemptions = 4
	// preemptAgainS is when a job for which none were found is looked at again, if nothing gets better before.
	preemptAgainS = 60
	// fewerTries bounds how often it is tried to do with a victim less.
	fewerTries = 64
	// elementWork bounds the elements of an array for which way is made at a time, times the nodes of the cluster.
	elementWork = 100_000
	// restartS is what a claim loses at least by its end, in seconds: less does not count when victims are chosen.
	restartS = 60
)

// yielder is a claim that could make way, now or when it is no longer exempt.
type yielder struct {
	*Claim
	// lost are the GPU-seconds that its end costs, and restart those that beginning again costs in any case.
	lost, restart uint64
}

// yielders returns the claims that could make way, those with the least to lose first.
func (p *pass) yielders() []yielder {
	if p.makeWay != nil {
		return p.makeWay
	}
	p.makeWay = []yielder{}
	for _, c := range p.v.claims {
		y := c.Yields
		if y == nil || y.For != 0 {
			continue
		}
		if y.From > p.now {
			p.v.exempt = min(cmp.Or(p.v.exempt, Never), y.From)
		}
		since := y.SavedAt
		if y.Cancelled {
			since = y.Started
		}
		gpus := uint64(0)
		for _, g := range c.Groups {
			gpus += uint64(len(g.Nodes) * g.GPUs.Count())
		}
		p.makeWay = append(p.makeWay, yielder{c, gpus * uint64(max(p.now-since, 0)/1000), gpus * restartS})
	}
	harm := func(y yielder) int {
		switch {
		case y.Yields.Suspended:
			return -2
		case y.Yields.Suspends:
			return -1
		case y.Yields.Cancelled:
			return 1
		}
		return 0
	}
	slices.SortFunc(p.makeWay, func(a, b yielder) int {
		return cmp.Or(cmp.Compare(max(a.lost, a.restart), max(b.lost, b.restart)), cmp.Compare(harm(a), harm(b)), cmp.Compare(a.lost, b.lost),
			cmp.Compare(b.Yields.Started, a.Yields.Started), cmp.Compare(b.Job, a.Job))
	})
	return p.makeWay
}

// yieldsTo tells whether a claim makes way at a time for a job that runs in a reservation; nil is none.
func (y yielder) yieldsTo(j *job, in *window, at Time) bool {
	if y.Yields.From > at || y.Yields.Within != "" && (in == nil || in.Name != y.Yields.Within) {
		return false
	}
	return in != nil && slices.Contains(y.Yields.Loans, in.Name) ||
		slices.ContainsFunc(y.Yields.Kinds, func(kind string) bool { return slices.Contains(j.Preempts, kind) })
}

func jobsOf(claims []yielder) map[JobID]bool {
	jobs := make(map[JobID]bool, len(claims))
	for _, y := range claims {
		jobs[y.Job] = true
	}
	return jobs
}

// mayGo returns the claims that may be told at a time to end for the present job.
func (p *pass) mayGo(j *job, at Time) (may []yielder) {
	for _, y := range p.yielders() {
		if max(y.lost, y.restart) <= j.PreemptS && !p.goes[y.Job] && !y.Yields.Suspends && y.yieldsTo(j, p.ask.in, at) {
			may = append(may, y)
		}
	}
	return may
}

// graceOf returns how long it takes until the last of some claims has made way, in milliseconds.
func graceOf(claims []yielder) (grace Time) {
	for _, y := range claims {
		if !y.Yields.Suspends {
			grace = max(grace, Time(max(y.Yields.GraceS, 1))*1000)
		}
	}
	return grace
}

// lossOf returns the GPU-seconds that the end of some claims costs.
func lossOf(claims []yielder) (sum uint64) {
	for _, y := range claims {
		sum += max(y.lost, y.restart)
	}
	return sum
}

// makeRoom looks for claims whose end gives a job nodes in place of lost ones, where none is free before. free is when some are.
func (p *pass) makeRoom(j *job, s *classShape, free Time) {
	if j.PreemptS == 0 || p.preempts >= preemptions {
		return
	}
	for _, m := range p.v.making {
		if m.way == j.ID { // It is being done.
			return
		}
	}
	may := p.mayGo(j, p.now)
	at := p.now + graceOf(may)
	if len(may) == 0 || free <= at || at >= j.Keep.Until {
		return
	}
	p.preempts++
	victims, picks := p.victims(s, at, may)
	d := Preemption{Job: j.ID, Attempt: j.Attempt}
	for _, y := range victims {
		d.Victims = append(d.Victims, y.Job)
	}
	if len(victims) == 0 || lossOf(victims) > j.PreemptS {
		return
	}
	for _, id := range d.Victims {
		p.goes[id] = true
	}
	for _, c := range picks {
		d.Nodes = append(d.Nodes, p.x.nodes[c.slot].ID)
	}
	p.dec.Preemptions = append(p.dec.Preemptions, d)
}

// due tells whether nothing stands in the way of a promise any more but the claims on whose leaving it counted.
func (p *pass) due(r *promise) bool { return r != nil && r.without != nil && r.start <= p.now }

// looksForWay tells whether claims that make way are looked for now for a job that has a promise or none, and counts that.
func (p *pass) looksForWay(c *class, j *job, r *promise) bool {
	if !c.preempts || c.spared == p.v.round+1 && p.now < c.spareAt && !p.due(r) {
		return false
	}
	if p.preempts >= preemptions {
		p.stale = p.stale || c.spared == 0 // It never had its turn, and nothing need change until it has.
		return false
	}
	ever := func(in *window) bool {
		return slices.ContainsFunc(p.yielders(), func(y yielder) bool { return y.yieldsTo(j, in, Never) })
	}
	if !p.due(r) && !slices.ContainsFunc(p.v.berthsOf(c), ever) {
		return false
	}
	p.preempts++
	c.spared, c.spareAt = p.v.round+1, p.now+preemptAgainS*1000
	return true
}

// ways yields the shapes that a job may have, spares included, once for each reservation in which it may run; that is the present one then.
func (p *pass) ways(j *job, shapes []classShape) func(func(*classShape) bool) {
	return func(yield func(*classShape) bool) {
		for i := range shapes {
			if shapes[i].never.Code != None || shapes[i].over {
				continue
			}
			for _, in := range p.v.berthsOf(j.class) {
				if p.inWindow(in); !yield(shapes[i].inAll()) {
					return
				}
			}
		}
	}
}

// preempt looks for claims whose end makes room for a job that does not fit, or for several elements of an array. The nodes and its part of its quotas
// are promised to it then, whoever comes before it.
func (p *pass) preempt(j *job, shapes []classShape) *promise {
	p.ask.passing, p.leaving = j, map[JobID]bool{}
	defer func() { p.ask.passing, p.leaving = nil, nil }()
	for s := range p.ways(j, shapes) {
		at := p.now + graceOf(p.mayGo(j, p.now))
		d, left := Preemption{Job: j.ID, Attempt: j.Attempt}, j.PreemptS
		var each []*promise
		for at > p.now && len(each) < max(1, min(int(j.Elements)-int(j.class.element), elementWork/len(p.x.nodes))) {
			victims, picks := p.victims(s, at, append(p.mayLend(j, p.now), p.mayGo(j, p.now)...))
			// Those who lend are suspended only when the job is placed.
			victims = slices.DeleteFunc(victims, func(y yielder) bool { return y.Yields.Suspends })
			if picks == nil || len(victims)+len(each) == 0 || lossOf(victims) > left {
				break
			}
			r := p.promiseWith(j, s, at, picks)
			if p.exceeds(p.v.drawsIn(j.class, r.partition), r.use).Code != None {
				break
			}
			p.book(r)
			each, left = append(each, r), left-lossOf(victims)
			for _, y := range victims {
				d.Victims = append(d.Victims, y.Job)
				p.goes[y.Job], p.leaving[y.Job] = true, true
			}
		}
		if len(each) > 0 {
			r := p.merge(each)
			d.Nodes = r.all()
			p.dec.Preemptions = append(p.dec.Preemptions, d)
			return r
		}
	}
	return nil
}

// merge takes the promises to elements of an array out, and returns one for them all.
func (p *pass) merge(each []*promise) *promise {
	all := *each[0]
	all.nodes, all.needs, all.idx, all.more = nil, nil, nil, len(each)-1
	for _, r := range each {
		p.drop(r)
		all.nodes, all.needs = append(all.nodes, r.nodes...), append(all.needs, r.needs...)
	}
	return &all
}

// keepRest books what a promise, or none, has for further elements of its array, after one was placed.
func (p *pass) keepRest(r *promise) {
	if r == nil || r.more == 0 {
		return
	}
	rest := *r
	rest.place.element++
	rest.nodes, rest.needs, rest.idx, rest.ids, rest.more, rest.seen = slices.Clone(r.nodes), slices.Clone(r.needs), nil, nil, r.more-1, true
	for _, g := range p.dec.Placements[len(p.dec.Placements)-1].Groups {
		for _, id := range g.Nodes {
			if i := slices.Index(rest.nodes, p.v.nodes[id]); i >= 0 {
				rest.nodes, rest.needs = slices.Delete(rest.nodes, i, i+1), slices.Delete(rest.needs, i, i+1)
			}
		}
	}
	if len(rest.nodes) > rest.more {
		p.book(&rest)
	}
}

// foresee promises nodes to a job before a time if claims can make way for it later: when those that do not have ended, or they are no longer exempt. Without
// that it would be promised the ends of them all, and whoever is shorter would pass it. Nobody is told anything until the promise is due.
func (p *pass) foresee(j *job, shapes []classShape, before Time) (best *promise) {
	for s := range p.ways(j, shapes) {
		eligible, ok := p.eligible(s, p.lessSpares(p.x.takes))
		if !ok {
			continue
		}
		ever, times := append(p.mayLend(j, Never), p.mayGo(j, Never)...), append(p.moments(eligible), p.now)
		for _, y := range ever {
			times = append(times, max(y.Yields.From, p.now))
		}
		may := func(at Time) []yielder {
			return slices.DeleteFunc(slices.Clone(ever), func(y yielder) bool { return y.Yields.From > at })
		}
		at, picks := p.firstOf(slices.DeleteFunc(times, func(at Time) bool { return at >= before && at > p.now }), func(at Time) []pick {
			p.gone = jobsOf(may(at))
			return p.picksAt(s, eligible, at)
		})
		if p.gone = nil; picks == nil || at == p.now { // It was tried just now.
			continue
		}
		if victims, picks := p.victims(s, at, may(at)); len(victims) > 0 && lossOf(victims) <= j.PreemptS && at+graceOf(victims) < before {
			best, before = p.promiseWith(j, s, at, picks), at
			best.without, best.grace = jobsOf(victims), graceOf(victims)
		}
	}
	return best
}

// victims returns claims without which a shape fits at a time, and its nodes then; no claims if it fits with them, no nodes if it does not even
// without all. With none of them less it would fit, as far as that was tried.
func (p *pass) victims(s *classShape, at Time, may []yielder) ([]yielder, []pick) {
	eligible, ok := p.eligible(s, p.lessSpares(p.x.takes))
	if !ok {
		return nil, nil
	}
	defer func() { p.gone = nil }()
	fits := func(without []yielder) []pick {
		p.gone = jobsOf(without)
		return slices.Clone(p.picksAt(s, eligible, at))
	}
	if picks := fits(nil); picks != nil || fits(may) == nil {
		return nil, picks
	}
	n := 1 + sort.Search(len(may)-1, func(i int) bool { return fits(may[:i+1]) != nil })
	chosen := slices.Clone(may[:n])
	picks := fits(chosen)
	onPicks := func() {
		slots := newBitset(len(p.x.nodes))
		for _, c := range picks {
			slots.set(c.slot)
		}
		chosen = slices.DeleteFunc(chosen, func(y yielder) bool {
			return !slices.ContainsFunc(y.Groups, func(g Group) bool {
				return slices.ContainsFunc(g.Nodes, func(id NodeID) bool { n := p.v.nodes[id]; return n != nil && slots.has(n.slot) })
			})
		})
	}
	onPicks()
	for i, tries := len(chosen)-1, 0; i >= 0 && tries < fewerTries; i, tries = i-1, tries+1 {
		if i >= len(chosen) {
			continue
		}
		fewer := slices.Delete(slices.Clone(chosen), i, i+1)
		if other := fits(fewer); other != nil {
			chosen, picks = fewer, other
			onPicks()
		}
	}
	return chosen, picks
}

// making is a claim that was told to make way for a job.
type making struct {
	way  JobID
	ends Time
}

// yield notes when a claim that makes way is gone at the latest, and returns the claim as it counts.
func (v *View) yield(c Claim) Claim {
	if c.Yields == nil || c.Yields.For == 0 {
		delete(v.making, c.Job)
		return c
	}
	m, known := v.making[c.Job]
	if !known || m.way != c.Yields.For {
		m = making{c.Yields.For, v.at + Time(c.Yields.GraceS)*1000}
		if v.at == 0 && c.End != Never { // A new view does not know the time.
			m.ends = c.End
		}
		v.making[c.Job] = m
	}
	c.End = min(c.End, m.ends)
	return c
}

// keepWay promises nodes that are being freed to those for whom that is done. A leader before this one may have decided it.
func (p *pass) keepWay() {
	var jobs []*job
	for _, m := range p.v.making {
		if j := p.v.jobs[m.way]; j != nil && j.Keep == nil && j.wake == 0 && !slices.Contains(jobs, j) {
			jobs = append(jobs, j)
		} else if j != nil && j.Keep != nil {
			j.way = j.Attempt
		}
	}
	slices.SortFunc(jobs, func(a, b *job) int { return a.placeOf().compare(b.placeOf()) })
	for _, j := range jobs {
		p.ask = asker{place: j.placeOf(), limitS: j.TimeLimitS, firm: true}
		if r := p.promiseOf(p.ask.place); r != nil && r.firm {
			continue
		} else if r != nil {
			p.drop(r)
		}
		var best *promise
		shapes := p.v.shapesOf(j.class, j)
		for i := range shapes {
			if shapes[i].never.Code != None {
				continue
			}
			for _, in := range p.v.berthsOf(j.class) {
				p.inWindow(in)
				p.gone = jobsOf(p.mayLend(j, p.now))
				if r := p.reserve(j, &shapes[i]); r != nil && r.start != Never && (best == nil || r.start < best.start) {
					best = r
				}
			}
		}
		if p.gone = nil; best != nil {
			p.enter(best)
		}
	}
}
