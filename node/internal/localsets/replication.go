package localsets

import (
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// replication is the policy of a running attempt: each holder copies its ward's parts in order.
type replication struct {
	// reports are by slot; nil before the first.
	reports []*nodev1.LocalReport
	// placed counts, for each set, the parts that are on their own node plus those that are on their holder.
	placed map[setID]uint32
	// replicated is a part of the newest set that was placed whole; nil if none was.
	replicated part
}

func newReplication(slots uint32) *replication {
	return &replication{reports: make([]*nodev1.LocalReport, slots), placed: map[setID]uint32{}}
}

func (r *replication) slots() uint32 { return uint32(len(r.reports)) }

// weight is what a part on a slot's node adds to placed. An only node is its own holder, and counts twice.
func (r *replication) weight(p part, slot uint32) (weight uint32) {
	if p.Slot == slot {
		weight++
	}
	if p.Slot == wardOf(slot, r.slots()) {
		weight++
	}
	return weight
}

func (r *replication) take(report *nodev1.LocalReport) (hasAdvanced bool) {
	for _, p := range r.reports[report.Slot].GetParts() {
		if r.placed[setOf(p)] -= r.weight(p, report.Slot); r.placed[setOf(p)] == 0 {
			delete(r.placed, setOf(p))
		}
	}
	r.reports[report.Slot] = report
	for _, p := range report.Parts {
		r.placed[setOf(p)] += r.weight(p, report.Slot)
		if r.placed[setOf(p)] == 2*r.slots() && setOf(p).compare(setOf(r.replicated)) > 0 {
			r.replicated, hasAdvanced = p, true
		}
	}
	return hasAdvanced
}

// plan never goes back behind a copy that the holder has or has failed to make: one that was evicted would be fetched for ever.
func (r *replication) plan(slot uint32) *nodev1.LocalPlan {
	plan := &nodev1.LocalPlan{Replicated: r.replicated}
	ward := wardOf(slot, r.slots())
	done := setOf(r.reports[slot].Failed)
	for _, p := range r.reports[slot].Parts {
		if p.Slot == ward && setOf(p).compare(done) > 0 {
			done = setOf(p)
		}
	}
	for _, p := range r.reports[ward].GetParts() {
		isWanted := p.Slot == ward && setOf(p).compare(done) > 0 && setOf(p).compare(setOf(r.replicated)) >= 0
		if isWanted && (plan.Fetch == nil || compareParts(p, plan.Fetch) < 0) {
			plan.Fetch, plan.Source = p, r.reports[ward].Address
		}
	}
	return plan
}
