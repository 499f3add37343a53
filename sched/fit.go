package sched

import (
	"cmp"
	"math/bits"
	"slices"
)

// pick is a chosen node and the number of units that it takes.
type pick struct {
	slot  int
	units uint32
	// component is the index of the component in a heterogeneous job.
	component uint32
}

// searchScratch is memory that searches for nodes reuse.
type searchScratch struct {
	candidates bitset
	picks      []pick
	counts     []int
	waiting    candidateHeap
}

func (s *searchScratch) resize(slots int) {
	if len(s.candidates) != (slots+63)/64 {
		s.candidates = newBitset(slots)
	}
}

// fitter finds the nodes on which a job can start now, without delaying a backfill reservation that it must respect
// or running into an advance reservation. It allocates nothing; starter does.
type fitter struct {
	ledger   *ledger
	calendar *calendar
	timeline *timeline
	demands  *demandCache
	scratch  *searchScratch
	// work counts node visits, for Limits.Work.
	work int
}

// fit returns nodes for a shape; nil if there are none. It is search, skipped if a smaller search has failed in this
// pass. The result is valid until the next search.
func (f *fitter) fit(q *query, s *classShape) []pick {
	unusual := len(s.include) > 0 || len(s.exclude) > 0 || len(s.extra) > 0 || f.ledger.idx.windows != nil && (q.leavesWithinS() > 0 || q.isDisplaced() || q.hasLeeway())
	needsPlaceForSpares := s.constraints.hasRule() && s.sparesFor(1) > 0
	if unusual || needsPlaceForSpares || q.firm || q.preempting || q.open != nil {
		return f.search(q, s)
	}
	demand := f.demands.lookup(f.ledger.idx, s, q.within)
	size := failureOf(s, q.endAt(f.ledger.now))
	if demand.mustFail(size) {
		return nil
	}
	picks := f.search(q, s)
	// A job with a reservation respects more reservations than other jobs do, so its failure says nothing about them.
	if picks == nil && q.own == nil {
		demand.addFailure(size)
	}
	return picks
}

// search looks at the nodes for a shape. The result is valid until the next search.
func (f *fitter) search(q *query, s *classShape) []pick {
	search := f.newSearch(q)
	switch {
	case s.constraints == nil:
		return search.choose(s)
	case s.constraints.hasRule():
		return search.chooseDomain(s)
	case s.constraints.arranges(f.ledger.now):
		return search.arrange(s)
	}
	for _, set := range s.constraints.sets {
		if picks := search.choose(s.among(set)); picks != nil {
			return picks
		}
	}
	return nil
}

// fitPreferred is fit, with as many nodes as possible among those that advance reservations make preferable.
func (f *fitter) fitPreferred(q *query, s *classShape) []pick {
	picks := f.fit(q, s)
	if picks == nil {
		return nil
	}
	return f.prefer(q, s, picks, f.calendar.preferredSlots(q))
}

// prefer replaces as many of the picks as possible by preferred slots. Both may be nil.
func (f *fitter) prefer(q *query, s *classShape, picks []pick, preferred bitset) []pick {
	if picks == nil || preferred == nil {
		return picks
	}
	picks = slices.Clone(picks)
	narrow := *s
	narrow.only = preferred
	if better := f.search(q, &narrow); len(better) >= len(picks) {
		return better
	}

	// Too few preferred nodes are free: require all of those, and take the rest elsewhere.
	wide := *s
	narrow.include, wide.include = nil, slices.Clone(s.include)
	search := f.newSearch(q)
	free, _ := search.candidates(&narrow, s.least())
	free.each(func(slot int) bool {
		if s.constraints.admits(slot) && !slices.Contains(s.include, slot) && search.capacity(slot, s) > 0 {
			wide.include = append(wide.include, slot)
		}
		return true
	})
	if n := len(wide.include); n > len(s.include) && n <= len(picks) && s.parts == nil {
		if better := f.search(q, &wide); len(better) == len(picks) {
			return better
		}
	}
	return picks
}

// nodeSearch is one search for nodes: a query, and the slots that reservations restrict for it.
type nodeSearch struct {
	fitter *fitter
	idx    *index
	free   *state
	q      query
	// contested has the slots where the job may delay a backfill reservation.
	contested footprint
	// closed has the slots that advance reservations close to the job.
	closed bitset
}

func (f *fitter) newSearch(q *query) nodeSearch {
	search := f.newUnrestrictedSearch(q)
	search.contested = f.timeline.contested(q)
	search.closed = f.calendar.closedNow(q)
	return search
}

// newUnrestrictedSearch returns a search that ignores reservations of both kinds.
func (f *fitter) newUnrestrictedSearch(q *query) nodeSearch {
	return nodeSearch{fitter: f, idx: f.ledger.idx, free: f.ledger.free, q: *q}
}

// capacity returns how many units of a shape a slot can take now; 0 if it can take none.
func (ns *nodeSearch) capacity(slot int, s *classShape) uint32 {
	f := ns.fitter
	contested := ns.contested.slots != nil && ns.contested.slots.has(slot)
	if len(s.extra) > 0 {
		// Bookings do not record GRES, so a reservation counts as taking all of them.
		reserved := contested && f.timeline.overlapsReservation(&ns.q, slot, f.ledger.now)
		if reserved || !s.hasExtras(ns.free, slot) {
			return 0
		}
	}
	f.work++
	free := ns.free.capacityOf(slot, s.typ)
	if s.cores { // Read only if needed: the node itself is seldom in the processor's cache.
		free.threads = ns.idx.nodes[slot].Cores.Threads
	}
	if contested {
		f.timeline.limitToBackfill(&ns.q, slot, s.typ, &free)
	}
	if rules := (sharing{f.ledger, f.timeline}); rules.applies(s, slot) {
		rules.limit(&ns.q, s, slot, f.ledger.now, &free)
	}
	return s.capacity(free)
}

// candidates returns the slots that may have the least amount free, and their number. The number is 0 if a required
// node is not among them. The set is valid until the next call.
func (ns *nodeSearch) candidates(s *classShape, least amount) (bitset, int) {
	gpuLevels := ns.free.levels[s.typ]
	cpuLevel := bits.Len32(least.cpus) - 1
	if int(least.gpus) >= len(gpuLevels) || cpuLevel >= len(ns.free.cpuLevels) {
		return nil, 0
	}
	out := ns.fitter.scratch.candidates
	copy(out, s.slots())
	out.intersect(ns.q.openSlots(ns.idx))
	out.intersect(gpuLevels[least.gpus])
	if cpuLevel >= 0 {
		out.intersect(ns.free.cpuLevels[cpuLevel])
	}
	if s.whole {
		out.intersect(ns.free.idle)
	}
	if s.only != nil {
		out.intersect(s.only)
	}
	if least.gpus > 0 {
		out.subtract(ns.contested.noGPU)
	} else {
		out.subtract(ns.contested.noCPU)
	}
	out.subtract(ns.closed)
	for _, slot := range s.exclude {
		out.clear(slot)
	}
	if !out.hasAll(s.include) {
		return nil, 0
	}
	ns.fitter.work += len(out)/8 + 1
	return out, out.count()
}

// arrange finds nodes that have to suit each other. The receiver is a value so that only this rare path moves a
// search to the heap.
func (ns nodeSearch) arrange(s *classShape) []pick {
	candidates, n := ns.candidates(s, s.least())
	if n < int(s.nodesMin) {
		return nil
	}
	capacity := func(s *classShape, slot int) uint32 { return ns.capacity(slot, s) }
	ledger := ns.fitter.ledger
	return ns.idx.arrange(s, candidates, capacity, ledger.preference(s), ledger.now)
}

// choose finds nodes for a shape that asks only for free capacity.
func (ns *nodeSearch) choose(s *classShape) []pick {
	if s.units <= 1 {
		return ns.fitEqualShares(s, s.units, int(s.nodesMin), int(s.nodesMax))
	}
	// Equal shares on the fewest possible nodes can be found without visiting every node.
	nodes := max(s.nodesMin, (s.units+s.largest-1)/s.largest)
	if picks := ns.fitEqualShares(s, (s.units+nodes-1)/nodes, int(nodes), int(nodes)); picks != nil {
		for i := 0; s.packs && i < len(picks); i++ {
			picks[i].units = ns.capacity(picks[i].slot, s)
		}
		return picks
	}
	return ns.fitUnevenShares(s)
}

// fitEqualShares finds between low and high nodes that each take this many units; 0 means the fixed amount only.
func (ns *nodeSearch) fitEqualShares(s *classShape, units uint32, low, high int) []pick {
	least := s.share(units)
	candidates, n := ns.candidates(s, least)
	if n < low {
		return nil
	}
	want := max(units, 1)
	picks := ns.fitter.scratch.picks[:0]
	for _, slot := range s.include {
		if ns.capacity(slot, s) < want {
			return nil
		}
		picks = append(picks, pick{slot: slot, units: units})
		candidates.clear(slot)
	}
	if high == 1 && len(picks) == 0 {
		if slot, found := ns.bestSingleNode(s, candidates, least, want); found {
			picks = append(picks, pick{slot: slot, units: units})
		}
	} else if len(picks) < high {
		missing := func() int { return high - len(picks) }
		ns.visitClosest(s, candidates, least, missing, func(slot, _ int) bool {
			if ns.capacity(slot, s) >= want {
				picks = append(picks, pick{slot: slot, units: units})
			}
			return len(picks) < high
		})
	}
	ns.fitter.scratch.picks = picks
	if len(picks) == 0 || len(picks) < low {
		return nil
	}
	return picks
}

// bestSingleNode finds the tightest fit for a job of one node: fewest free GPUs, then fewest free CPUs, then the first.
func (ns *nodeSearch) bestSingleNode(s *classShape, candidates bitset, least amount, want uint32) (int, bool) {
	degraded := ns.idx.degraded
	best, bestGPUs, bestCPUs := -1, 0, int32(0)
	ns.visitTightest(s, candidates, least, func(slot, gpus int) bool {
		if best >= 0 && (gpus > bestGPUs || (degraded.has(slot) && !degraded.has(best))) {
			return false // All further candidates are worse.
		}
		cpus := ns.free.cpus[slot]
		if (best < 0 || cpus < bestCPUs) && ns.capacity(slot, s) >= want {
			best, bestGPUs, bestCPUs = slot, gpus, cpus
		}
		exactFit := best >= 0 && bestCPUs == int32(least.cpus)
		return !exactFit
	})
	if best < 0 {
		return 0, false
	}
	if len(ns.idx.bases) == 0 || !ns.free.idle.has(best) {
		return best, true
	}
	equallyGood := func(slot int) bool {
		sameFree := ns.free.gpus[s.typ][slot] == int32(bestGPUs) && ns.free.cpus[slot] == bestCPUs
		return candidates.has(slot) && sameFree && degraded.has(slot) == degraded.has(best) && ns.capacity(slot, s) >= want
	}
	return ns.idleNodeInFullestArea(best, equallyGood), true
}

// fitUnevenShares finds the fewest nodes that hold all units together.
func (ns *nodeSearch) fitUnevenShares(s *classShape) []pick {
	least := s.least()
	candidates, n := ns.candidates(s, least)
	if n < int(s.nodesMin) || uint64(n)*uint64(s.largest) < uint64(s.units) {
		return nil
	}
	scratch := ns.fitter.scratch
	picks := scratch.picks[:0]
	for _, slot := range s.include {
		units := ns.capacity(slot, s)
		if units == 0 {
			return nil
		}
		picks = append(picks, pick{slot: slot, units: units})
		candidates.clear(slot)
	}
	ns.visitTightest(s, candidates, least, func(slot, _ int) bool {
		if units := ns.capacity(slot, s); units > 0 {
			picks = append(picks, pick{slot: slot, units: units})
		}
		return true
	})
	scratch.picks = picks
	return chooseUnits(&s.shape, picks, len(s.include), ns.fitter.ledger.freeCPUs, &scratch.counts)
}

// slotVisitor is called with a slot and its number of free GPUs. It returns false to end the visit.
type slotVisitor func(slot, freeGPUs int) bool

// visitTightest visits the candidates with the fewest free GPUs first, so that nodes with many stay whole. Degraded
// nodes come after all others.
func (ns *nodeSearch) visitTightest(s *classShape, candidates bitset, least amount, visit slotVisitor) {
	degraded := ns.idx.degraded
	if !Mask(candidates).Overlaps(Mask(degraded)) {
		ns.visitByFreeGPUs(s, candidates, least, visit)
		return
	}
	healthy := slices.Clone(candidates)
	healthy.subtract(degraded)
	if ns.visitByFreeGPUs(s, healthy, least, visit) {
		ns.visitByFreeGPUs(s, both(candidates, degraded), least, visit)
	}
}

// visitByFreeGPUs visits slots in ascending order of free GPUs. It returns false if the visitor ended the visit.
func (ns *nodeSearch) visitByFreeGPUs(s *classShape, slots bitset, least amount, visit slotVisitor) bool {
	levels := ns.free.levels[s.typ]
	for gpus := int(least.gpus); gpus < len(levels); gpus++ {
		for w, word := range slots {
			word &= levels[gpus][w]
			if gpus+1 < len(levels) {
				word &^= levels[gpus+1][w]
			}
			for ; word != 0; word &= word - 1 {
				if !visit(w<<6+bits.TrailingZeros64(word), gpus) {
					return false
				}
			}
		}
	}
	return true
}

// chooseUnits chooses the required picks, which come first, and as few others as hold all units. Where equal shares
// fit it takes the nodes in their order of preference, otherwise those with the most capacity. It reorders picks and
// returns a part of it; nil if they do not suffice.
func chooseUnits(s *shape, picks []pick, required int, freeCPUs func(slot int) int32, counts *[]int) []pick {
	nodes := fewestNodesFor(s, picks, required, counts)
	if nodes == 0 {
		return nil
	}
	if nodes == 1 && required == 0 {
		best := -1
		for i, p := range picks {
			if p.units >= s.units && (best < 0 || freeCPUs(p.slot) < freeCPUs(picks[best].slot)) {
				best = i
			}
		}
		return picks[best : best+1]
	}
	share := (s.units + uint32(nodes) - 1) / uint32(nodes)
	chosen := required
	for i := required; i < len(picks) && chosen < nodes; i++ {
		if picks[i].units >= share {
			picks[chosen], picks[i] = picks[i], picks[chosen]
			chosen++
		}
	}
	equalSharesFit := chosen == nodes && !slices.ContainsFunc(picks[:required], func(p pick) bool { return p.units < share })
	if !equalSharesFit {
		slices.SortStableFunc(picks[required:], func(a, b pick) int { return cmp.Compare(b.units, a.units) })
	}
	return picks[:nodes]
}

// fewestNodesFor returns the smallest allowed number of picks that holds all units; 0 if there is none.
// counts is memory to reuse.
func fewestNodesFor(s *shape, picks []pick, required int, counts *[]int) int {
	sum, largest := uint64(0), uint32(0)
	for _, p := range picks[:required] {
		sum += uint64(p.units)
	}
	for _, p := range picks[required:] {
		largest = max(largest, p.units)
	}
	if len(*counts) <= int(largest) {
		*counts = make([]int, largest+1)
	}
	nodesWith := (*counts)[:largest+1]
	clear(nodesWith)
	for _, p := range picks[required:] {
		nodesWith[p.units]++
	}
	nodes := required
	enough := func() bool { return nodes >= int(s.nodesMin) && sum >= uint64(s.units) }
	for units := int(largest); units > 0; {
		if enough() {
			return nodes
		}
		if nodesWith[units] == 0 {
			units--
			continue
		}
		nodesWith[units]--
		nodes++
		if nodes > int(s.nodesMax) {
			return 0
		}
		sum += uint64(units)
	}
	if enough() && nodes <= int(s.nodesMax) {
		return nodes
	}
	return 0
}
