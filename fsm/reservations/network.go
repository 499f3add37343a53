package reservations

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/constraint"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// As in Slurm, a reservation of a number of nodes obeys the network's hard rules like a job of that size. Otherwise the job for which
// it was made could not run in it. No test of the feature level is needed: below level.NetworkRules, no setting can turn a rule on.

// ruleOf returns the rule for all nodes of a reservation. Replacements obey it too, since needs.suitsJob is at least as strict.
func ruleOf(v *state.View, r *apiv1.Reservation) fabric.Rule {
	if r.NodeCount <= r.Spares+1 || r.Maintenance || isPartial(r) {
		return fabric.Rule{}
	}
	return v.NetworkRules().For(int(r.NodeCount), false, false)
}

func placesOf(v *state.View, nodes []uint32) (places []fabric.Place) {
	for _, number := range nodes {
		places = append(places, v.Place(v.Node(number).GetSpec()))
	}
	return places
}

// keptDomains returns the domains of a reservation that is older than its rule and breaks it. It may stay in them. The result is
// empty for any other reservation; old may be nil.
func keptDomains(v *state.View, rule fabric.Rule, old *apiv1.Reservation) map[fabric.Zone]bool {
	domains := map[fabric.Zone]bool{}
	if places := placesOf(v, old.GetNodes()); rule.Check(places) != nil {
		for _, place := range places {
			domains[rule.Domain(place)] = true
		}
	}
	return domains
}

// checkNetwork checks the nodes that were chosen for a reservation of whole nodes.
func checkNetwork(v *state.View, r, old *apiv1.Reservation, chosen []uint32) *apiv1.ErrorDetail {
	rule := ruleOf(v, r)
	if rule == (fabric.Rule{}) {
		return nil
	}
	places, kept := placesOf(v, chosen), keptDomains(v, rule, old)
	if err := rule.Check(places); err != nil && slices.ContainsFunc(places, func(p fabric.Place) bool { return !kept[rule.Domain(p)] }) {
		return txn.Refuse("RESERVATION_IMPOSSIBLE", "reservation "+r.Name, "reservation %s %s; try again, or name its nodes", r.Name, err.Error())
	}
	return nil
}

// confineBlocks removes from the candidates of ChooseNodes those that the rule does not allow together with the best ones. It returns
// the words for a refusal; none if the rule has removed no node.
func (h *honour) confineBlocks(blocks map[string][]*apiv1.Node) (where string) {
	rule := ruleOf(h.v, h.r)
	if rule == (fabric.Rule{}) {
		return ""
	}
	var nodes []*apiv1.Node
	for _, name := range slices.Sorted(maps.Keys(blocks)) {
		nodes = append(nodes, blocks[name]...)
	}
	isAllowed := map[uint32]bool{}
	for _, n := range h.bestArea(rule, nodes) {
		isAllowed[n.Number] = true
	}
	kept := keptDomains(h.v, rule, h.old)
	for _, n := range nodes {
		if len(kept) > 0 {
			isAllowed[n.Number] = kept[rule.Domain(h.v.Place(n.Spec))]
		}
		if !isAllowed[n.Number] {
			where = " " + rule.String()
		}
	}
	for name := range blocks {
		blocks[name] = slices.DeleteFunc(blocks[name], func(n *apiv1.Node) bool { return !isAllowed[n.Number] })
	}
	return where
}

// area is a part of a domain, or several. own counts the nodes that the reservation has already, and busy those of its running jobs.
type area struct {
	nodes     []*apiv1.Node
	own, busy int
}

func (a *area) add(other *area) {
	a.nodes, a.own, a.busy = append(a.nodes, other.nodes...), a.own+other.own, a.busy+other.busy
}

// bestArea returns those of some nodes that a rule allows together. They include all on which the reservation's jobs run. If several
// choices are large enough, it takes the one with most of the reservation's nodes, and then the smallest. If none is, the largest.
func (h *honour) bestArea(rule fabric.Rule, nodes []*apiv1.Node) []*apiv1.Node {
	count := int(h.r.NodeCount)
	var best area
	for _, parts := range h.divide(rule, nodes) {
		slices.SortStableFunc(parts, func(a, b *area) int { return cmp.Or(b.busy-a.busy, len(b.nodes)-len(a.nodes), b.own-a.own) })
		largest := joinFirst(parts, rule.MaxParts)
		slices.SortStableFunc(parts, func(a, b *area) int { return cmp.Or(b.busy-a.busy, b.own-a.own) })
		for _, a := range []area{joinFirst(parts, rule.MaxParts), largest} {
			enough, bestEnough := min(len(a.nodes), count), min(len(best.nodes), count)
			if cmp.Or(a.busy-best.busy, enough-bestEnough, a.own-best.own, len(best.nodes)-len(a.nodes)) > 0 {
				best = a
			}
		}
	}
	return best.nodes
}

// joinFirst joins so many parts; 0 means all.
func joinFirst(parts []*area, most int) (joined area) {
	for _, part := range parts[:min(cmp.Or(most, len(parts)), len(parts))] {
		joined.add(part)
	}
	return joined
}

// divide returns the parts of each domain, both in the order of their first nodes.
func (h *honour) divide(rule fabric.Rule, nodes []*apiv1.Node) (domains [][]*area) {
	indexes, parts := map[fabric.Zone]int{}, map[[2]fabric.Zone]*area{}
	for _, n := range nodes {
		place := h.v.Place(n.Spec)
		domain := rule.Domain(place)
		if _, isKnown := indexes[domain]; !isKnown {
			indexes[domain], domains = len(domains), append(domains, nil)
		}
		key := [2]fabric.Zone{domain, rule.Part(place)}
		if parts[key] == nil {
			parts[key] = &area{}
			domains[indexes[domain]] = append(domains[indexes[domain]], parts[key])
		}
		part := parts[key]
		part.nodes = append(part.nodes, n)
		if h.old != nil && h.book.Has(h.old, n.Number) {
			part.own++
			if h.runsOwnJob(n.Number) {
				part.busy++
			}
		}
	}
	return domains
}

func (h *honour) runsOwnJob(node uint32) bool {
	for a := range h.v.NodeAttempts(node) {
		if records.IsLive(a) && a.Reservation == h.r.Name {
			return true
		}
	}
	return false
}

// Relocation returns a whole set of working nodes for a reservation that the network's rule keeps from being completed where it is.
// It returns nil unless enough suitable nodes are free now, and the reservation's running jobs keep theirs.
func (s *Shortage) Relocation(v *state.View, now int64) []uint32 {
	r := s.Reservation
	rule := ruleOf(v, r)
	if rule == (fabric.Rule{}) || r.OneBlock {
		return nil
	}
	span, _ := reserve.At(r, now)
	h := &honour{v: v, book: BookOf(v), r: r, old: r, now: now, begin: max(span.Begin, now)}
	area := h.bestArea(rule, s.usableAnywhere(h))
	if len(area) < int(r.NodeCount) {
		return nil
	}
	blocks := map[string][]*apiv1.Node{}
	for _, n := range area {
		block := v.Place(n.Spec).Block
		blocks[block] = append(blocks[block], n)
	}
	nodes := h.pick(blocks, int(r.NodeCount))
	isTakenFromJob := func(node uint32) bool {
		return !slices.Contains(s.Failed, node) && !slices.Contains(nodes, node) && h.runsOwnJob(node)
	}
	if slices.ContainsFunc(r.Nodes, isTakenFromJob) {
		return nil
	}
	return nodes
}

// usableAnywhere returns the reservation's working nodes, and the free ones that could replace a failed node wherever they are.
func (s *Shortage) usableAnywhere(h *honour) (nodes []*apiv1.Node) {
	for _, number := range h.r.Nodes {
		if !slices.Contains(s.Failed, number) {
			nodes = append(nodes, h.v.Node(number))
		}
	}
	needs := h.findNeeds()
	anywhere := *needs
	anywhere.jobs = map[jobNeeds]*constraint.Constraint{}
	for job, features := range needs.jobs {
		job.segments, job.network = false, fabric.Rule{}
		anywhere.jobs[job] = features
	}
	failed, allowance := h.v.Node(s.Failed[0]), newPoolAllowance(h.v, h.r)
	for _, c := range h.findCandidates() {
		if c.IsFree && anywhere.canReplace(failed, c.node) && allowance.take(c.node) {
			nodes = append(nodes, c.node)
		}
	}
	return nodes
}
