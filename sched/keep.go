package sched

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Keep is what a job has of an attempt that ended and that is followed by another one on the same nodes. Others take the place of those that
// it lost; ranks stay where they were.
type Keep struct {
	// Partition it was placed in.
	Partition string
	// Groups are the nodes of that attempt in rank order, with what it had on each.
	Groups []Group
	// Spares are nodes that the job has besides, with what it has there.
	Spares []Group
	// Kept are nodes of Groups on which nothing is left of that attempt, and which are the job's still.
	Kept []NodeID
	// Ending are nodes that have not accounted for that attempt. Those that do not take new work any more are lost; the others are waited for.
	Ending []NodeID
	// Proven tells that lost nodes must have accounted for it too before the next attempt is placed: it does not stop itself there, and nobody
	// knows when that will be.
	Proven bool
	// Fault is the node at fault, which the job gets again only if there is no other, and its checks have passed; 0 if none is.
	Fault NodeID
	// Until is when the nodes are given back.
	Until Time
}

func sameKeep(a, b *Keep) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Partition == b.Partition && a.Proven == b.Proven && a.Fault == b.Fault && a.Until == b.Until && slices.Equal(a.Kept, b.Kept) &&
		slices.Equal(a.Ending, b.Ending) && slices.EqualFunc(a.Groups, b.Groups, sameGroup) && slices.EqualFunc(a.Spares, b.Spares, sameGroup)
}

// placeOf is where a job that keeps nodes stands among those that wait.
func (j *job) placeOf() position {
	return position{^(uint64(min(j.class.tier, highestTier))<<33 | j.rank()), j.ID, 0}
}

// keepers returns the jobs that keep nodes, in the order of all jobs.
func (v *View) keepers() []*job {
	if len(v.keeping) == 0 {
		return nil
	}
	list := make([]*job, 0, len(v.keeping))
	for _, j := range v.keeping {
		list = append(list, j)
	}
	slices.SortFunc(list, func(a, b *job) int { return a.placeOf().compare(b.placeOf()) })
	return list
}

// resume gives the jobs that keep nodes, and stand before a place in the order, what they need to begin again. What a job is given is nobody
// else's from then on, though it may not be able to begin yet: every pass finds it again, and so does another leader.
func (p *pass) resume(before position) {
	for len(p.keeps) > 0 && p.keeps[0].placeOf().compare(before) <= 0 {
		j := p.keeps[0]
		p.keeps = p.keeps[1:]
		p.ask = asker{place: j.placeOf(), limitS: j.TimeLimitS, keeps: true, firm: j.way == j.Attempt}
		p.inWindow(nil)
		if len(j.Keep.Groups) > 0 {
			if w := p.v.berthOn(&j.Job, j.Keep.Groups[0].Nodes[0]); w != nil && (j.Windowed || w.admits(p.now, p.endAt(p.now))) {
				p.inWindow(w)
			}
		}
		why := p.again(j)
		if why != j.why || why != j.Shown {
			p.v.loosen(j)
		}
		j.why = why
		j.alarm = Never
		for _, at := range []Time{j.Keep.Until, j.deferred, j.RetryAt, j.BeginAt} {
			if at > p.now {
				j.alarm = min(j.alarm, at)
			}
		}
	}
}

// again decides about a job that keeps nodes, and returns why it waits still.
func (p *pass) again(j *job) Reason {
	k := j.Keep
	f := p.v.refitting(p, &j.Job, k.Partition, endOf(p.now, j.TimeLimitS))
	if f == nil || j.Held != 0 || k.Until <= p.now || j.Windowed && p.ask.in == nil { // Its reservation is gone.
		return p.release(j)
	}
	shares, gaps, waits := f.survivors(k)
	f.bind(shares, gaps)
	left := len(shares) - len(gaps) + len(f.spares)
	var lost []Group
	for _, i := range gaps {
		g, ok := f.instead(&shares[i])
		if !ok {
			g, ok = f.returned(&shares[i], k)
		}
		if ok {
			shares[i] = g
			continue
		}
		if left == 0 || f.named(&shares[i]) {
			return p.release(j) // What it keeps does not help it: it waits like others, ahead of them.
		}
		lost = append(lost, shares[i])
	}
	switch {
	case len(lost) > 0:
		return p.lacking(j, f, lost, left)
	case waits, k.Proven && len(k.Ending) > 0, max(j.deferred, j.RetryAt, j.BeginAt) > p.now:
		return j.keep(Cleaning)
	}
	f.refill(shares)
	d := Placement{Job: j.ID, Attempt: j.Attempt, Partition: k.Partition}
	if p.ask.in != nil {
		d.Window = p.ask.in.Name
	}
	d.Groups, d.Epochs = f.joined(shares)
	d.Spares, d.SpareEpochs = f.joined(f.spares)
	p.dec.Placements = append(p.dec.Placements, d)
	p.dec.placed[j.ID] = true
	return Reason{}
}

// release has the nodes of a job given back.
func (p *pass) release(j *job) Reason {
	if j.deferred <= p.now {
		p.dec.Releases = append(p.dec.Releases, j.ID)
	}
	return j.keep(Cleaning)
}

// survivors returns the share of each node of the last attempt in rank order, those whose nodes are lost, and whether some of the others have
// not accounted for it yet.
func (f *refit) survivors(k *Keep) (shares []Group, gaps []int, waits bool) {
	kept, ending := setOf(k.Kept), setOf(k.Ending)
	f.avoid[k.Fault] = true
	for _, g := range k.Groups {
		for _, id := range g.Nodes {
			own := g
			own.Nodes = []NodeID{id}
			f.taken[id] = true
			switch stays := id != k.Fault && f.works(&own) && !f.p.shut(f.p.v.nodes[id].slot, f.p.now); {
			case stays && kept[id]:
			case stays && ending[id]:
				waits = true
			default:
				gaps = append(gaps, len(shares))
			}
			shares = append(shares, own)
		}
	}
	for _, g := range k.Spares {
		for _, id := range g.Nodes {
			own := g
			own.Nodes, own.Tasks = []NodeID{id}, 0
			f.taken[id] = true
			if id != k.Fault && f.works(&own) && !f.p.shut(f.p.v.nodes[id].slot, f.p.now) {
				f.spares = append(f.spares, own)
			}
		}
	}
	return shares, gaps, waits
}

func setOf(nodes []NodeID) map[NodeID]bool {
	set := make(map[NodeID]bool, len(nodes))
	for _, id := range nodes {
		set[id] = true
	}
	return set
}

// returned takes a node that the job lost and that is good again: it was booted anew, or its checks have passed. Others come before it.
func (f *refit) returned(left *Group, k *Keep) (Group, bool) {
	if f.named(left) {
		return Group{}, false
	}
	var back []NodeID
	for _, g := range k.Groups {
		for _, id := range g.Nodes {
			if slices.Contains(k.Kept, id) || slices.Contains(k.Ending, id) || f.chosen[id] {
				continue
			}
			back = append(back, id)
		}
	}
	for _, id := range back {
		delete(f.taken, id)
		delete(f.avoid, id)
	}
	g, ok := f.idle(left)
	for _, id := range back {
		f.taken[id], f.avoid[id] = true, true
	}
	if ok {
		f.chosen[g.Nodes[0]] = true
	}
	return g, ok
}

// lacking promises the first nodes that can take the place of lost ones, and says what the job waits for.
func (p *pass) lacking(j *job, f *refit, lost []Group, left int) Reason {
	most := uint32(0)
	for i := range lost {
		most = max(most, f.unitsOf(&lost[i]))
	}
	s := f.shape.each(most, len(lost))
	if s.asks = s.asks.loose(); s.asks != nil {
		s.asks.sets = f.sets
	}
	for slot, n := range p.x.nodes {
		if f.taken[n.ID] || f.avoid[n.ID] || slices.Contains(j.Request.Exclude, n.Name) {
			s.exclude = append(s.exclude, slot)
		}
	}
	free := Never
	if p.firsts++; p.firsts <= p.limits.Reservations {
		if r := p.reserve(j, s); r != nil {
			p.enter(r)
			free = r.start
		}
	}
	p.makeRoom(j, s, free)
	name := "a node"
	if n := p.v.nodes[lost[0].Nodes[0]]; n != nil {
		name = n.Name
	}
	if more := len(lost) - 1; more > 0 {
		name += fmt.Sprintf(" and %d more", more)
	}
	return Reason{Resources, fmt.Sprintf("begins again when it has a node in place of %s: %s. It keeps %s until %s", name, p.missing([]classShape{*s}),
		plural(left, "node"), time.UnixMilli(int64(j.Keep.Until)).UTC().Format("2006-01-02 15:04:05 MST"))}
}

// refill finds idle nodes for spares that were used or lost, as far as there are some, and gives those back that are too many.
func (f *refit) refill(shares []Group) {
	n := f.shape.sparesFor(len(shares))
	if len(f.spares) >= n {
		f.spares = f.spares[:n]
	}
	if len(f.spares) == n {
		return
	}
	largest := slices.MaxFunc(shares, func(a, b Group) int { return cmp.Compare(f.unitsOf(&a), f.unitsOf(&b)) })
	for len(f.spares) < n {
		g, ok := f.idle(&largest)
		if !ok {
			return
		}
		g.Tasks = 0
		f.spares = append(f.spares, g)
	}
}
