package sched

import "sort"

// starter starts jobs: it gets nodes from the fitter, charges the quotas, allocates the devices and records the
// placement.
type starter struct {
	nodes     map[NodeID]*node
	ledger    *ledger
	fitter    *fitter
	timeline  *timeline
	quotas    *quotaHolds
	boots     *bootWaits
	decisions *Decisions
}

// tryToStart starts a job in the partition of a shape, if it fits there now. If a quota is what stops the job, it
// returns the shortfall.
func (st *starter) tryToStart(q *query, s *classShape) (started bool, short *shortfall) {
	started, short = st.startOnBestNodes(q, s)
	if short != nil && st.startOnCountedNodes(q, s, short) {
		return true, nil
	}
	return started, short
}

// startOnBestNodes is tryToStart without regard to the nodes that the job's quotas have already.
func (st *starter) startOnBestNodes(q *query, s *classShape) (started bool, short *shortfall) {
	short = st.quotas.checkLeast(q, s)
	if short != nil || s.part.closed {
		return false, short
	}
	for _, w := range q.allowedReservations(st.ledger.idx) {
		attempt := q.in(w)
		attempt.preempting = q.class.preempts && st.couldPreemptAReservedJob(attempt)
		if st.ledger.idx.windows != nil && attempt.hasLeeway() {
			started, short = st.startBeforeBounds(attempt, s)
		} else {
			started, short = st.startOn(attempt, s, st.fitter.fitPreferred(attempt, s))
		}
		if started {
			break
		}
	}
	return started, short
}

// couldPreemptAReservedJob reports whether the job would wait for a job that it could preempt as soon as that one ran.
func (st *starter) couldPreemptAReservedJob(q *query) bool {
	for _, r := range st.timeline.state.reservations {
		if q.couldPreempt(r) && q.mustRespect(r) {
			return true
		}
	}
	return false
}

// startOn starts a job on the picked nodes, which may be nil. A job with a node range takes fewer nodes if spares or
// quotas require that. If cold nodes are picked, the job only holds its nodes.
func (st *starter) startOn(q *query, s *classShape, picks []pick) (started bool, short *shortfall) {
	if picks == nil {
		return false, nil
	}
	own, spares, ok := st.fitter.addSpares(q, s, picks)
	if !ok {
		fewer := st.fitter.shrinkForSpares(q, s, len(picks))
		if fewer == nil {
			return false, nil
		}
		return st.startOn(q, fewer, st.fitter.search(q, fewer))
	}
	if st.quotas.applyTo(q.class, s.part.Name) {
		use := st.ledger.idx.useOf(s, own, spares, q.budgetS())
		nodes := st.nodesToShare(q, s, own, spares)
		if short := st.quotas.checkOn(q, s.part.Name, use, nodes); short != nil {
			return st.startOnFewerNodes(q, s, own, spares, short)
		}
		st.quotas.charge(q, s.part.Name, use, nodes)
	}
	if x := st.ledger.idx; q.open != nil && (x.anyCold(own) || x.anyCold(spares)) {
		st.hold(q, s, own, spares)
	} else {
		st.place(q, s, own, spares)
	}
	return true, nil
}

// startOnFewerNodes cuts a node range to what the quotas allow, after they fell short on the picked nodes.
func (st *starter) startOnFewerNodes(q *query, s *classShape, own, spares []pick, short *shortfall) (bool, *shortfall) {
	if s.units > 0 || s.parts != nil {
		return false, short // Such a shape already takes as few nodes as possible.
	}
	affordable := sort.Search(min(len(own), int(s.nodesMax))-int(s.nodesMin), func(i int) bool {
		use := st.ledger.idx.useOf(s, own[:int(s.nodesMin)+i], spares, q.budgetS())
		smaller := st.quotas.check(q, s.part.Name, use)
		short.waitFor(smaller)
		return smaller != nil
	})
	if affordable == 0 {
		return false, short
	}
	fewer := *s
	fewer.nodesMax = s.nodesMin + uint32(affordable) - 1
	started, smaller := st.startOn(q, &fewer, st.fitter.fit(q, &fewer))
	if started {
		return true, nil
	}
	short.waitFor(smaller)
	return false, short
}

// place allocates devices on the picked nodes, records the placement, and ends the job's backfill reservation.
func (st *starter) place(q *query, s *classShape, own, spares []pick) {
	x := st.ledger.idx
	d := Placement{Job: q.job.ID, Attempt: q.job.Attempt, Partition: s.part.Name, Element: q.class.placed}
	if q.within != nil {
		d.Window = q.within.Name
	}
	units := s.ranked(own)
	for i, p := range own {
		n := x.nodes[p.slot]
		g := st.ledger.chooseDevices(n, s.of(p.component), units[i])
		g.Component = p.component
		st.allocate(q, s.part.Name, n, &g)
		d.Groups, d.Epochs = appendGroup(d.Groups, g), append(d.Epochs, n.Epoch)
	}
	for _, p := range spares {
		n := x.nodes[p.slot]
		g := st.ledger.chooseDevices(n, s, p.units)
		st.allocate(q, s.part.Name, n, &g)
		g.Tasks = 0
		d.Spares, d.SpareEpochs = appendGroup(d.Spares, g), append(d.SpareEpochs, n.Epoch)
	}
	st.decisions.addPlacement(d)
	st.timeline.remove(q.own)
	st.timeline.bookRemainingElements(q.own, d.Groups)
}

// allocate takes a job's share of one node out of the ledger, and removes the reservations that this displaces.
func (st *starter) allocate(q *query, partition string, n *node, g *Group) {
	st.ledger.allocate(n, g, q.job.ID, q.endAt(st.ledger.now), q.tenant(partition))
	st.timeline.displace(q, n.slot)
}

// chooseDevices chooses the devices of one node for this many units of a shape. It does not allocate them.
func (l *ledger) chooseDevices(n *node, s *classShape, units uint32) Group {
	share := s.on(n, s.share(units))
	var g Group
	if s.whole {
		g = l.wholeNode(n, s, share.tasks)
	} else {
		g = s.devices(l.idx, n, share, l.free)
	}
	if s.memoryAll {
		g.MemoryMB = n.MemoryMB
	}
	return g
}

func (l *ledger) wholeNode(n *node, s *classShape, tasks uint32) Group {
	g := Group{
		Nodes: []NodeID{n.ID}, Tasks: tasks, CPUs: n.usableCPUs(), GPUs: n.usableGPUs(), Gres: freeGres(l.idx, n, l.free),
		MemoryMB: l.free.memory[n.slot], // Suspended jobs keep their memory.
	}
	if !s.wholeMemory {
		g.MemoryMB = min(g.MemoryMB, s.perNode+s.perCPU*uint64(g.CPUs.Count())+s.perGPU*uint64(g.GPUs.Count()))
	}
	return g
}

func (n *node) usableCPUs() Mask { return upTo(int(n.CPUs)).without(n.UnusableCPUs) }
func (n *node) usableGPUs() Mask { return n.all.without(n.UnusableGPUs) }

// spreadOver distributes a shape's units over the picks, and returns the number for each.
func spreadOver(s *shape, picks []pick) []uint32 {
	units := make([]uint32, len(picks))
	for i := range picks {
		units[i] = picks[i].units
	}
	s.spread(units)
	return units
}

// appendGroup appends the share of one node, merging it into the last group if that has the same share.
func appendGroup(groups []Group, g Group) []Group {
	if last := len(groups) - 1; last >= 0 && sameShare(&groups[last], &g) {
		groups[last].Nodes = append(groups[last].Nodes, g.Nodes...)
		return groups
	}
	return append(groups, g)
}

func sameShare(a, b *Group) bool {
	sameDevices := a.CPUs.Equal(b.CPUs) && a.GPUs.Equal(b.GPUs) && sameShares(a.Gres, b.Gres)
	return a.Component == b.Component && a.MemoryMB == b.MemoryMB && a.Tasks == b.Tasks && sameDevices
}
