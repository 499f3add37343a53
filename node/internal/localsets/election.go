package localsets

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// election is the policy of an attempt that prepares: it chooses the newest set of which every part is on some node, and has the nodes
// that lack their own part fetch it.
type election struct {
	// reports are by slot; nil before the first.
	reports []*nodev1.LocalReport
	missing int
	// rejected are the sets of which a part could not be fetched.
	rejected map[setID]bool
	// rejectsAll is set if the controllers would accept no set.
	rejectsAll bool
	// sources has the chosen set's parts by slot; nil while none is chosen.
	sources []source
	// decide is called once, with nil if there is no set. The election is over then.
	decide func(*apiv1.ResumePoint)
}

// source is a part, and the report of a node that holds it.
type source struct {
	part part
	node *nodev1.LocalReport
}

func newElection(slots uint32, decide func(*apiv1.ResumePoint)) *election {
	return &election{reports: make([]*nodev1.LocalReport, slots), missing: int(slots), rejected: map[setID]bool{}, decide: decide}
}

func (e *election) take(report *nodev1.LocalReport) (hasChosen bool) {
	if e.reports[report.Slot] == nil {
		e.missing--
	}
	e.reports[report.Slot] = report
	if report.Failed != nil {
		e.rejected[setOf(report.Failed)] = true
	}
	if e.missing > 0 || e.decide == nil {
		return false
	}
	if e.sources == nil || e.rejected[e.chosen()] {
		e.sources, hasChosen = e.findNewestSet(), true
	}
	if e.sources == nil || e.isInPlace() {
		e.decide(e.resumePoint())
		e.decide = nil
	}
	return hasChosen
}

func (e *election) chosen() setID { return setOf(e.sources[0].part) }

// findNewestSet returns nil if no set covers all slots. A set of another size does not, and one that the job has gone back from is no choice.
func (e *election) findNewestSet() (newest []source) {
	slots := uint32(len(e.reports))
	sets := map[setID]map[uint32]source{}
	lastBranch := map[uint32]uint32{}
	for _, report := range e.reports {
		for _, p := range report.Parts {
			lastBranch[p.Attempt] = max(lastBranch[p.Attempt], p.Branch)
			if p.Slots != slots || p.Slot >= slots || e.rejectsAll || e.rejected[setOf(p)] {
				continue
			}
			if sets[setOf(p)] == nil {
				sets[setOf(p)] = map[uint32]source{}
			}
			sets[setOf(p)][p.Slot] = source{p, report}
		}
	}
	for id, bySlot := range sets {
		if len(bySlot) < int(slots) || id.branch < lastBranch[id.attempt] || (newest != nil && id.compare(setOf(newest[0].part)) < 0) {
			continue
		}
		newest = make([]source, slots)
		for slot, s := range bySlot {
			newest[slot] = s
		}
	}
	return newest
}

func (e *election) lacksOwnPart(slot uint32) bool {
	return findPart(e.reports[slot].Parts, e.chosen(), slot) == nil
}

func (e *election) isInPlace() bool {
	for slot := range uint32(len(e.reports)) {
		if e.lacksOwnPart(slot) {
			return false
		}
	}
	return true
}

// resumePoint dates the chosen set by its earliest part: the others were only slower to write the same step.
func (e *election) resumePoint() *apiv1.ResumePoint {
	if e.sources == nil {
		return nil
	}
	point := pointOf(e.sources[0].part)
	for _, s := range e.sources {
		if s.part.SaveTime.AsTime().Before(point.SaveTime.AsTime()) {
			point.SaveTime = s.part.SaveTime
		}
	}
	return point
}

func (e *election) plan(slot uint32) *nodev1.LocalPlan {
	if e.sources == nil || !e.lacksOwnPart(slot) {
		return &nodev1.LocalPlan{}
	}
	from := e.sources[slot]
	return &nodev1.LocalPlan{Fetch: from.part, Source: from.node.Address, FastSources: from.node.FastAddresses}
}

// holderOf returns the slot itself: no report changes only another slot's plan.
func (e *election) holderOf(slot uint32) uint32 { return slot }
