package sched

import "slices"

// tenant is what decides with whom a job may share a node.
type tenant struct {
	// window is the advance reservation in which the job runs.
	window, partition string
	// user is its owner if it shares nodes only with that user's jobs.
	user string
}

func (q *query) tenant(partition string) *tenant {
	t := &tenant{partition: partition, user: q.exclusiveUser()}
	if q.within != nil {
		t.window = q.within.Name
	}
	return t
}

// sharing applies the rules by which a job gets less of a node than is free: reservations of cores and GPUs, a partition's
// limit on CPUs, and --exclusive=user. Each depends on who else has the node during the job's run.
type sharing struct {
	ledger *ledger
	// timeline is nil if backfill reservations do not count.
	timeline *timeline
}

// applies reports whether any rule may concern a shape on a slot. Most clusters have none.
func (sh sharing) applies(s *classShape, slot int) bool {
	partly := sh.ledger.idx.partlyReserved
	return sh.ledger.hasExclusiveUsers || s.user != "" || s.part.limitsCPUs() || partly != nil && partly.has(slot)
}

// limit lowers a slot's free capacity to the least that the rules leave a job from a start time to its end. Capacity falls only
// when a reservation of either kind begins.
func (sh sharing) limit(q *query, s *classShape, slot int, start Time, f *freeCapacity) {
	f.limitTo(sh.freeAt(q, s, slot, start))
	end := q.endAt(start)
	limitAt := func(at Time) {
		if start < at && at < end {
			f.limitTo(sh.freeAt(q, s, slot, at))
		}
	}
	if sh.timeline != nil {
		for _, b := range sh.timeline.bookingsOn(slot) {
			if q.mustRespect(b.backfillReservation) {
				limitAt(b.start)
			}
		}
	}
	for _, w := range sh.partialOn(q, slot) {
		for _, span := range w.Spans {
			if span.Start < q.clearUntil(w, start) {
				limitAt(span.Start)
			}
		}
	}
}

// partialOn returns the reservations that have a part of a slot. They do not bind the jobs of one that has all of it.
func (sh sharing) partialOn(q *query, slot int) (partial []*advanceReservation) {
	x := sh.ledger.idx
	if x.reserved == nil || q.within != nil && q.within.shares == nil && q.within.slots.has(slot) {
		return nil
	}
	for _, w := range x.reserved[slot] {
		if w.shares != nil {
			partial = append(partial, w)
		}
	}
	return partial
}

// neighbour is another job's part of a node.
type neighbour struct {
	tenant
	amount
	// isSuspended is set if its CPUs are lent.
	isSuspended bool
}

func (sh sharing) neighboursAt(q *query, slot int, at Time) (all []neighbour) {
	for _, list := range sh.ledger.allocationsOn(slot) {
		for i := range list {
			if a := &list[i]; sh.ledger.releaseTime(q, a) > at {
				all = append(all, neighbour{*a.tenant, a.owned, a.suspendable && q.victims[a.job]})
			}
		}
	}
	if sh.timeline == nil || at == Never {
		return all
	}
	for _, b := range sh.timeline.bookingsOn(slot) {
		if b.start <= at && b.lastsBeyond(at) && q.mustRespect(b.backfillReservation) {
			all = append(all, neighbour{tenant: tenant{b.within, b.partition, b.class.requirements.Request.ExclusiveUser}, amount: b.need})
		}
	}
	return all
}

// usedBy adds up the CPUs and GPUs of the selected neighbours.
func usedBy(neighbours []neighbour, selects func(tenant) bool) (cpus, gpus int) {
	for _, n := range neighbours {
		if selects(n.tenant) && !n.isSuspended {
			cpus, gpus = cpus+int(n.cpus), gpus+int(n.gpus)
		}
	}
	return cpus, gpus
}

func (sh sharing) freeAt(q *query, s *classShape, slot int, at Time) freeCapacity {
	neighbours := sh.neighboursAt(q, slot, at)
	if slices.ContainsFunc(neighbours, func(n neighbour) bool { return n.user != s.user }) {
		return freeCapacity{}
	}
	var f freeCapacity
	if sh.timeline != nil {
		f = sh.timeline.freeAt(q, slot, s.typ, at)
	} else {
		f = sh.ledger.freeAt(q, slot, s.typ, at)
	}
	unusedOf := func(w *advanceReservation) (cpus, gpus int) {
		cpus, gpus = usedBy(neighbours, func(t tenant) bool { return t.window == w.Name })
		return max(int(w.shares[slot].CPUs)-cpus, 0), max(int(w.shares[slot].GPUs)-gpus, 0)
	}
	for _, w := range sh.partialOn(q, slot) {
		if w != q.within && w.isInForce(at) {
			cpus, gpus := unusedOf(w)
			f.cpus, f.gpus, f.idle = max(f.cpus-cpus, 0), max(f.gpus-gpus, 0), false
		}
	}
	if w := q.within; w != nil && w.shares != nil && w.confines() {
		cpus, gpus := unusedOf(w)
		f.limitToShare(w.shares[slot], cpus, gpus)
	}
	used, _ := usedBy(neighbours, func(t tenant) bool { return t.partition == s.part.Name })
	f.limitToPartition(&s.part.Partition, int(sh.ledger.idx.nodes[slot].Sockets), used)
	return f
}

// limitToShare lowers the capacity to what is unused of a reservation's share. A share without GPUs does not limit them.
func (f *freeCapacity) limitToShare(share Share, cpus, gpus int) {
	f.idle = f.idle && f.cpus <= cpus
	f.cpus = min(f.cpus, cpus)
	if share.GPUs > 0 {
		f.idle = f.idle && f.gpus <= gpus
		f.gpus = min(f.gpus, gpus)
	}
}

func (p *Partition) limitsCPUs() bool { return p.MaxCPUsPerNode > 0 || p.MaxCPUsPerSocket > 0 }

// limitToPartition lowers the capacity to the CPUs that a partition may have of a node, beside those that it uses.
func (f *freeCapacity) limitToPartition(p *Partition, sockets, used int) {
	for _, most := range [...]int{int(p.MaxCPUsPerNode), int(p.MaxCPUsPerSocket) * max(sockets, 1)} {
		if most > 0 && f.cpus > most-used {
			f.cpus, f.idle = max(most-used, 0), false
		}
	}
}

// fitsShares reports whether a shape fits into the shares of an idle reservation of cores or GPUs.
func (x *index) fitsShares(s *classShape, w *advanceReservation) bool {
	capacity := func(s *classShape, slot int) uint32 {
		if !w.slots.has(slot) || slices.Contains(s.exclude, slot) || x.capacity(x.nodes[slot].kind, s) == 0 {
			return 0
		}
		f, share := x.whole(x.nodes[slot].kind, s.typ), w.shares[slot]
		f.limitToShare(share, int(share.CPUs), int(share.GPUs))
		return s.capacity(f)
	}
	if s.parts != nil {
		return x.arrange(s, w.slots, capacity, nil, Never-1) != nil
	}
	var picks []pick
	both(w.slots, s.slots()).each(func(slot int) bool {
		if units := capacity(s, slot); units > 0 && s.constraints.admits(slot) {
			picks = append(picks, pick{slot: slot, units: units})
		}
		return true
	})
	return fewestNodesFor(&s.shape, picks, 0, new([]int)) > 0
}

// sharingRule says which rule keeps the job from a node whose free capacity would suffice.
func (o *obstacles) sharingRule(n *node, f freeCapacity) (found Obstacle, isKeptOut bool) {
	rules := sharing{ledger: o.v.newLedger(o.now, &o.v.idx.base)}
	q := &query{job: o.job, within: o.in, limitS: o.job.TimeLimitS}
	if !rules.applies(o.s, n.slot) {
		return found, false
	}
	if rules.limit(q, o.s, n.slot, o.now, &f); o.s.capacity(f) > 0 {
		return found, false
	}
	blame := func(sentence string, selects func(*tenant) bool) Obstacle {
		found := Obstacle{Sentence: sentence}
		for _, a := range n.allocations { // By their ends.
			if selects(a.tenant) {
				found.Jobs, found.Free = append(found.Jobs, a.job), max(a.end, o.now)
			}
		}
		return found
	}
	if found = blame("--exclusive=user keeps the jobs apart", func(t *tenant) bool { return t.user != o.s.user }); found.Jobs != nil {
		return found, true
	}
	if partial := rules.partialOn(q, n.slot); slices.Contains(partial, o.in) {
		return blame("the part that reservation "+o.in.Name+" has is in use", func(t *tenant) bool { return t.window == o.in.Name }), true
	} else if len(partial) > 0 {
		return Obstacle{Sentence: "reservation " + partial[0].Name + " has a part of it", Free: Never}, true
	}
	return blame("partition "+o.s.part.Name+" has reached its limit of CPUs there", func(t *tenant) bool { return t.partition == o.s.part.Name }), true
}
