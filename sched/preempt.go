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
	// restartS is what a claim loses at least by its end, in seconds: less does not count when victims are chosen.
	restartS = 60
)

// yielder is a claim that could make way now.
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
			continue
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

// yieldsTo tells whether a claim is of a kind that makes way for a job.
func (y yielder) yieldsTo(j *job) bool {
	return slices.ContainsFunc(y.Yields.Kinds, func(kind string) bool { return slices.Contains(j.Preempts, kind) })
}

func jobsOf(claims []yielder) map[JobID]bool {
	jobs := make(map[JobID]bool, len(claims))
	for _, y := range claims {
		jobs[y.Job] = true
	}
	return jobs
}

// mayGo returns the claims that are ended for a job, and when the last of them would be gone.
func (p *pass) mayGo(j *job) (may []yielder, at Time) {
	grace := uint32(0)
	for _, y := range p.yielders() {
		if y.lost <= j.PreemptS && !p.goes[y.Job] && !y.Yields.Suspends && y.yieldsTo(j) {
			may, grace = append(may, y), max(grace, y.Yields.GraceS)
		}
	}
	return may, p.now + Time(max(grace, 1))*1000
}

// makeRoom looks for claims whose end gives a job nodes in place of lost ones, where none is free before. free is when some are.
func (p *pass) makeRoom(j *job, s *classShape, free Time) {
	if len(j.Preempts) == 0 || j.PreemptS == 0 || p.preempts >= preemptions {
		return
	}
	for _, m := range p.v.making {
		if m.way == j.ID { // It is being done.
			return
		}
	}
	may, at := p.mayGo(j)
	if len(may) == 0 || free <= at || at >= j.Keep.Until {
		return
	}
	p.preempts++
	victims, picks := p.victims(s, at, may)
	d := Preemption{Job: j.ID, Attempt: j.Attempt}
	sum := uint64(0)
	for _, y := range victims {
		sum += y.lost
		d.Victims = append(d.Victims, y.Job)
	}
	if len(victims) == 0 || sum > j.PreemptS {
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

// preempt looks for claims whose end makes room for a job that does not fit. The nodes are promised to it then, whoever comes before it.
func (p *pass) preempt(c *class, j *job, shapes []classShape) *promise {
	if !c.preempts || j.PreemptS == 0 || c.spared == p.v.round+1 && p.now < c.spareAt {
		return nil
	}
	if p.preempts >= preemptions {
		p.stale = p.stale || c.spared == 0 // It never had its turn, and nothing need change until it has.
		return nil
	}
	may, at := p.mayGo(j)
	if len(may) == 0 {
		return nil
	}
	p.preempts++
	c.spared, c.spareAt = p.v.round+1, p.now+preemptAgainS*1000
	p.ask.own = nil
	may = append(p.mayLend(j), may...)
	for i := range shapes {
		if shapes[i].never.Code != None || shapes[i].over {
			continue
		}
		s := shapes[i].inAll()
		for _, in := range p.v.berthsOf(c) {
			p.inWindow(in)
			victims, picks := p.victims(s, at, may)
			// Those who lend are suspended only when the job is placed.
			if victims = slices.DeleteFunc(victims, func(y yielder) bool { return y.Yields.Suspends }); len(victims) == 0 {
				continue
			}
			sum := uint64(0)
			for _, y := range victims {
				sum += y.lost
			}
			if sum > j.PreemptS {
				continue
			}
			r := p.promiseWith(j, s, at, picks)
			r.firm = true
			d := Preemption{Job: j.ID, Attempt: j.Attempt}
			for _, y := range victims {
				d.Victims = append(d.Victims, y.Job)
				p.goes[y.Job] = true
			}
			c.spared = 0
			for _, n := range r.nodes {
				d.Nodes = append(d.Nodes, n.ID)
			}
			p.dec.Preemptions = append(p.dec.Preemptions, d)
			return r
		}
	}
	return nil
}

// victims returns claims without which a shape fits at a time, and its nodes then; none if it fits with them, or even without all. With none of them
// less it would fit, as far as that was tried.
func (p *pass) victims(s *classShape, at Time, may []yielder) ([]yielder, []pick) {
	eligible, ok := p.eligible(s, p.x.takes)
	if !ok {
		return nil, nil
	}
	defer func() { p.gone = nil }()
	fits := func(without []yielder) []pick {
		p.gone = jobsOf(without)
		return slices.Clone(p.picksAt(s, eligible, at))
	}
	if fits(nil) != nil || fits(may) == nil {
		return nil, nil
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
		}
	}
	slices.SortFunc(jobs, func(a, b *job) int { return a.placeOf().compare(b.placeOf()) })
	for _, j := range jobs {
		p.ask = asker{place: j.placeOf(), limitS: j.TimeLimitS}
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
				if r := p.reserve(j, &shapes[i]); r != nil && r.start != Never && (best == nil || r.start < best.start) {
					best = r
				}
			}
		}
		if best != nil {
			best.firm = true
			p.enter(best)
		}
	}
}
