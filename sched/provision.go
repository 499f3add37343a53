package sched

import (
	"slices"
	"sort"
)

const (
	// maxBootWaits bounds the jobs and array elements that wait for cold nodes in one pass. Each costs a search that Limits does not count.
	maxBootWaits = 20_000
	// maxSingleDrops is up to how many nodes of one source a heterogeneous job is tried without each of them.
	maxSingleDrops = 16
)

// provisioner finds nodes for a job that does not fit on the nodes that are up, by adding as few cold nodes as
// possible. The job holds all of these nodes and its quotas for the rest of the pass.
type provisioner struct {
	idx     *index
	supply  *supply
	fitter  *fitter
	quotas  *quotaHolds
	starter *starter
	boots   *bootWaits
}

// provisionOption is one way in which a job could run.
type provisionOption struct {
	q     *query
	shape *classShape
}

// tryToProvide reports whether the job now waits for cold nodes. If a quota is what stops the job, it returns the
// shortfall.
func (pr *provisioner) tryToProvide(q *query, preferred, shapes []classShape) (provided bool, short *shortfall) {
	if q.firm && !slices.ContainsFunc(q.own.nodes, func(n *node) bool { return pr.idx.cold.has(n.slot) }) {
		return false, nil // Its victims are already making room for all of it.
	}
	options := pr.optionsOf(q, preferred, shapes)
	// Starting nodes in any partition come before a new request.
	for _, mayRequest := range []bool{false, true} {
		if !mayRequest && len(options) == 1 {
			continue
		}
		for _, o := range options {
			provided, lacking := pr.provide(o.q, o.shape, mayRequest)
			if provided {
				return true, nil
			}
			if lacking != nil {
				short = lacking
			}
		}
	}
	return false, short
}

// optionsOf returns the ways in which a job could run, best first.
func (pr *provisioner) optionsOf(q *query, preferred, shapes []classShape) []provisionOption {
	options := pr.appendOptions(pr.appendOptions(nil, q, preferred), q, shapes)
	if shortest := q.job.TimeMinS; shortest > 0 && shortest < q.limitS {
		options = pr.appendOptions(options, q.withLimit(shortest), shapes)
	}
	return options
}

// appendOptions appends the ways to run that are within the job's quotas and in which cold nodes could help.
func (pr *provisioner) appendOptions(options []provisionOption, q *query, shapes []classShape) []provisionOption {
	for i := range shapes {
		s := &shapes[i]
		if !pr.mayHelp(s) || pr.quotas.checkLeast(q, s) != nil {
			continue
		}
		for _, w := range q.allowedReservations(pr.idx) {
			attempt := q.in(w)
			attempt.preempting = q.class.preempts && pr.starter.couldPreemptAReservedJob(attempt)
			options = append(options, provisionOption{attempt, s})
		}
	}
	return options
}

func (pr *provisioner) mayHelp(s *classShape) bool {
	return s.never.Code == None && !s.part.closed && Mask(s.slots()).Overlaps(Mask(pr.idx.cold))
}

// isExhaustedFor reports whether a job must wait for its turn at the pools because of maxBootWaits.
func (pr *provisioner) isExhaustedFor(shapes []classShape) bool {
	return pr.boots.count >= maxBootWaits && slices.ContainsFunc(shapes, func(s classShape) bool { return pr.mayHelp(&s) })
}

// withColdNodes returns the query that may use the fewest cold nodes with which a shape fits; nil if there are too few.
func (pr *provisioner) withColdNodes(q *query, s *classShape, mayRequest bool) *query {
	unrestricted := pr.fitter.newSearch(q)
	suits := func(slot int) bool {
		closed := unrestricted.closed != nil && unrestricted.closed.has(slot)
		return !closed && pr.idx.mayUse(s, slot) && unrestricted.capacity(slot, s) > 0
	}
	search := coldSearch{fitter: pr.fitter, q: *q, shape: s, held: pr.supply.held}
	if !search.minimize(pr.supply.sources(q, s, suits, mayRequest)) {
		return nil
	}
	return search.query()
}

func (pr *provisioner) provide(q *query, s *classShape, mayRequest bool) (bool, *shortfall) {
	q = pr.withColdNodes(q, s, mayRequest)
	if q == nil {
		return false, nil
	}
	placements := len(pr.starter.decisions.Placements)
	provided, short := pr.starter.startOn(q, s, pr.fitter.search(q, s))
	if len(pr.starter.decisions.Placements) > placements && q.limitS != q.class.limitS { // It needed no cold node after all.
		pr.starter.decisions.lastPlacement().TimeLimitS = q.limitS
	}
	return provided, short
}

// coldSearch finds the fewest cold nodes with which a shape fits, besides those that jobs ahead of it already hold.
type coldSearch struct {
	fitter *fitter
	q      query
	shape  *classShape
	held   bitset
	// added has the nodes that are taken from each source.
	added [][]int
	// open is the memory of q.open.
	open bitset
}

// query returns the query that may use the added nodes. It is valid until they change.
func (cs *coldSearch) query() *query {
	cs.open = append(cs.open[:0], cs.fitter.ledger.idx.takes...)
	cs.open.unite(cs.held)
	for _, slots := range cs.added {
		for _, slot := range slots {
			cs.open.set(slot)
		}
	}
	cs.q.open = &cs.open
	return &cs.q
}

// fits reports whether the job and its spares fit with the added nodes.
func (cs *coldSearch) fits() bool {
	q := cs.query()
	picks := cs.fitter.search(q, cs.shape)
	if picks == nil {
		return false
	}
	count := len(picks)
	_, _, ok := cs.fitter.addSpares(q, cs.shape, picks)
	return ok || cs.fitter.shrinkForSpares(q, cs.shape, count) != nil
}

// minimize takes as few nodes as possible from the last source that is needed, then from the one before, and so on. It
// returns false if all sources together do not suffice.
func (cs *coldSearch) minimize(sources []nodeSource) bool {
	fits := cs.held.count() > 0 && cs.fits()
	for i := 0; !fits; i++ {
		if i == len(sources) {
			return false
		}
		fits = cs.addUntilFits(sources[i])
	}
	for i := range slices.Backward(cs.added) {
		cs.dropSurplus(i)
	}
	return true
}

// addUntilFits doubles the nodes taken from a source until the shape fits or the source is empty.
func (cs *coldSearch) addUntilFits(source nodeSource) bool {
	last := len(cs.added)
	cs.added = append(cs.added, nil)
	for wanted := 1; ; wanted *= 2 {
		before := len(cs.added[last])
		cs.added[last] = source(wanted)
		if len(cs.added[last]) > before && cs.fits() {
			return true
		}
		if len(cs.added[last]) < wanted {
			return false
		}
	}
}

// dropSurplus cuts the nodes of one source to the shortest list with which the shape still fits.
func (cs *coldSearch) dropSurplus(source int) {
	all := cs.added[source]
	needed := sort.Search(len(all), func(n int) bool {
		cs.added[source] = all[:n]
		return cs.fits()
	})
	cs.added[source] = all[:needed]
	if cs.shape.parts == nil || needed > maxSingleDrops {
		return
	}
	// A node may be in the list for one component only because a later one is needed for another.
	for i := needed - 2; i >= 0; i-- {
		with := cs.added[source]
		cs.added[source] = slices.Delete(slices.Clone(with), i, i+1)
		if !cs.fits() {
			cs.added[source] = with
		}
	}
}

// hold takes a job's share of the picked nodes, some of which are cold, out of the ledger. It is place for a job that
// cannot start yet.
func (st *starter) hold(q *query, s *classShape, own, spares []pick) {
	x := st.ledger.idx
	units := s.ranked(own)
	var nodes []*node
	var shares []Group
	for i, p := range own {
		nodes = append(nodes, x.nodes[p.slot])
		shares = append(shares, st.ledger.chooseDevices(x.nodes[p.slot], s.of(p.component), units[i]))
	}
	for _, p := range spares {
		nodes = append(nodes, x.nodes[p.slot])
		shares = append(shares, st.ledger.chooseDevices(x.nodes[p.slot], s, p.units))
	}
	st.holdShares(q, s.part.Name, nodes, shares, len(own))
	if q.own != nil && q.own.firm && q.own.extraElements == 0 {
		q.own.seen = true // Its victims must not get their nodes back during the boot.
		return
	}
	st.timeline.remove(q.own)
	st.timeline.bookRemainingElements(q.own, shares)
}

// holdShares allocates a share of each node until the job would end after the boot, and records the wait. The job runs
// on the first so many nodes; the others are spares.
func (st *starter) holdShares(q *query, partition string, nodes []*node, shares []Group, running int) {
	start := max(allReadyAt(nodes, st.ledger.now), st.ledger.now+soon)
	for i, n := range nodes {
		st.ledger.allocate(n, &shares[i], q.job.ID, q.endAt(start), q.tenant(partition))
		st.timeline.displace(q, n.slot)
	}
	st.boots.add(q.job, bootWait{partition: partition, start: start, nodes: nodes, running: running})
}

// provideReplacements holds cold nodes for all lost shares of a restarting job, or for none. It reports whether it did.
func (pr *provisioner) provideReplacements(q *query, rep *replacer, lost []Group) bool {
	heldBefore, setsBefore, partsBefore := slices.Clone(pr.supply.held), rep.sets, rep.cloneUsedParts()
	var nodes []*node
	var shares []Group
	for i := range lost {
		n := pr.chooseReplacement(q, rep, &lost[i], nodes)
		if n == nil {
			break
		}
		pr.supply.held.set(n.slot) // The next replacement must fit the pool's maximum beside this one.
		rep.constrainBy(lost[i].Component, n)
		nodes = append(nodes, n)
		shares = append(shares, rep.ledger.chooseDevices(n, rep.shapeOfShare(&lost[i]), rep.unitsOf(&lost[i])))
	}
	copy(pr.supply.held, heldBefore)
	if len(nodes) < len(lost) {
		rep.sets, rep.usedParts = setsBefore, partsBefore
		return false
	}
	pr.starter.holdShares(q, rep.shape.part.Name, nodes, shares, len(nodes))
	return true
}

// chooseReplacement returns the best cold node for a lost share that is not chosen yet; nil if there is none. A cold
// node may be one that the job lost, because it gets a new machine.
func (pr *provisioner) chooseReplacement(q *query, rep *replacer, lost *Group, chosen []*node) (found *node) {
	x, keep := pr.idx, q.job.Keep
	anyNode := *rep.shapeOfShare(lost)
	anyNode.include, anyNode.parts = nil, nil
	suits := func(slot int) bool {
		n := x.nodes[slot]
		isJobsOwn := slices.Contains(chosen, n) || slices.Contains(keep.Ending, n.ID) || slices.Contains(keep.Kept, n.ID)
		return !isJobsOwn && !slices.Contains(rep.requestOf(lost).Exclude, n.Name) && rep.canHold(slot, &anyNode, lost)
	}
	pr.supply.held.each(func(slot int) bool {
		if suits(slot) {
			found = x.nodes[slot]
		}
		return found == nil
	})
	if found != nil {
		return found
	}
	for _, source := range pr.supply.sources(q, &anyNode, suits, true) {
		if slots := source(1); len(slots) > 0 {
			return x.nodes[slots[0]]
		}
	}
	return nil
}
