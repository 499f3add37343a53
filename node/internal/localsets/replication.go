package localsets

import (
	"cmp"
	"slices"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// replication is the policy of a running attempt. It pins one set until every holder has copied its ward's part, and then goes on to the
// newest. Saves that come meanwhile are never copied.
type replication struct {
	// reports are by slot; nil before the first.
	reports []*nodev1.LocalReport
	missing int
	// holders has the slot that copies each slot's parts, and wards is its inverse. They are nil until all slots have reported their blocks.
	holders, wards []uint32
	tallies        map[setID]*tally
	// target is a part of the set that is being copied, and replicated one of the newest set that was copied whole. Either may be nil.
	target, replicated part
	// givenUp is the newest set that cannot be replicated.
	givenUp setID
}

// tally counts the parts of a set that are on their own nodes, and those on their holders.
type tally struct {
	part        part
	own, copies int
}

func newReplication(slots uint32) *replication {
	return &replication{reports: make([]*nodev1.LocalReport, slots), missing: int(slots), tallies: map[setID]*tally{}}
}

// assignHolders orders the slots by block, and gives each the opposite one. That is in another block unless one block has more than half
// of the nodes.
func (r *replication) assignHolders() {
	ring := slices.Clone(r.reports)
	slices.SortStableFunc(ring, func(a, b *nodev1.LocalReport) int { return cmp.Compare(a.Block, b.Block) })
	r.holders, r.wards = make([]uint32, len(ring)), make([]uint32, len(ring))
	for i, ward := range ring {
		holder := ring[(i+len(ring)/2)%len(ring)]
		r.holders[ward.Slot], r.wards[holder.Slot] = holder.Slot, ward.Slot
	}
}

// count adds a report to the tallies, or takes it out. An only node is its own holder.
func (r *replication) count(report *nodev1.LocalReport, by int) {
	for _, p := range report.Parts {
		t := cmp.Or(r.tallies[setOf(p)], &tally{part: p})
		if p.Slot == report.Slot {
			t.own += by
		}
		if p.Slot == r.wards[report.Slot] {
			t.copies += by
		}
		if r.tallies[setOf(p)] = t; t.own+t.copies == 0 {
			delete(r.tallies, setOf(p))
		}
	}
}

func (r *replication) take(report *nodev1.LocalReport) (affectsAll bool) {
	before := r.reports[report.Slot]
	r.reports[report.Slot] = report
	r.giveUp(report.Failed)
	switch {
	case r.missing == 0:
		r.count(before, -1)
		r.count(report, 1)
	case before != nil:
		return false
	default:
		if r.missing--; r.missing > 0 {
			return false
		}
		r.assignHolders()
		for _, each := range r.reports {
			r.count(each, 1)
		}
	}
	if r.target != nil && hasPassed(report, setOf(r.target)) {
		r.giveUp(r.target)
	}
	target, replicated := r.target, r.replicated
	r.advance()
	return target != r.target || replicated != r.replicated
}

func (r *replication) giveUp(p part) {
	if setOf(p).compare(r.givenUp) > 0 {
		r.givenUp = setOf(p)
	}
}

// hasPassed reports whether a node will never have its part of a set, because it has gone on without one.
func hasPassed(report *nodev1.LocalReport, set setID) bool {
	isLater := func(p part) bool { return p.Slot == report.Slot && setOf(p).compare(set) > 0 }
	return findPart(report.Parts, set, report.Slot) == nil && slices.ContainsFunc(report.Parts, isLater)
}

// advance finds the replicated set and the target. A target that every node has committed stays. Any other gives way to such a set, but
// until then it is pinned too: nodes that lag by many saves would otherwise never hold one set together.
func (r *replication) advance() {
	slots := len(r.reports)
	if whole := r.newest(func(t *tally) bool { return t.own == slots && t.copies == slots }); setOf(whole).compare(setOf(r.replicated)) > 0 {
		r.replicated = whole
	}
	isWanted := func(p part) bool { return setOf(p).compare(setOf(r.replicated)) > 0 && setOf(p).compare(r.givenUp) > 0 }
	if !isWanted(r.target) {
		r.target = nil
	}
	if t := r.tallies[setOf(r.target)]; t != nil && t.own == slots {
		return
	}
	r.target = cmp.Or(
		r.newest(func(t *tally) bool { return t.own == slots && isWanted(t.part) }),
		r.target,
		r.newest(func(t *tally) bool { return t.own > 0 && isWanted(t.part) }))
}

// newest returns a part of the newest set that matches; nil if none does.
func (r *replication) newest(matches func(*tally) bool) (newest part) {
	for set, t := range r.tallies {
		if set.compare(setOf(newest)) > 0 && matches(t) {
			newest = t.part
		}
	}
	return newest
}

func (r *replication) holderOf(slot uint32) uint32 {
	if r.holders == nil {
		return slot
	}
	return r.holders[slot]
}

func (r *replication) plan(slot uint32) *nodev1.LocalPlan {
	plan := &nodev1.LocalPlan{Replicated: r.replicated, Pinned: r.target}
	if r.target == nil {
		return plan
	}
	if ward := r.reports[r.wards[slot]]; findPart(r.reports[slot].Parts, setOf(r.target), ward.Slot) == nil {
		plan.Fetch, plan.Source, plan.FastSources = findPart(ward.Parts, setOf(r.target), ward.Slot), ward.Address, ward.FastAddresses
	}
	return plan
}
