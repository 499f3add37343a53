package sched

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/proto/fabric"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// This file applies the hard rules of the network (fabric.Rule) to a job that is placed as a whole. The rule's domains become sets of
// the job's constraints, and the arranger sees to its limit on parts.

func (n *node) place() fabric.Place { return fabric.Place{Switches: n.Switches, Block: n.Block} }

// constraintsOf resolves what a request with this shape asks for in a partition, and what the network's rules add.
func (x *index) constraintsOf(r *Request, s *classShape) (*constraints, Reason) {
	asked, never := x.askedConstraints(r, s.part, s.nodesMax > 1)
	if never.Code != None || s.part.Network == nil || s.nodesMax <= 1 {
		return asked, never
	}
	rule := s.part.Network.For(x.sizeForRule(r, s, asked), r.Switches > 0, r.Segment > 0)
	key := s.part.Name + "|" + rule.String()
	if asked != nil {
		key += "|" + asked.key
	}
	got, known := x.constraints[key]
	if !known {
		got.constraints = x.withRule(asked, s.part, rule, key)
		x.constraints[key] = got
	}
	return got.constraints, Reason{}
}

// sizeForRule returns the number of nodes that decides on a job's block size. As in Slurm, that is the fewest that hold the job. An
// elastic job counts with its largest size, so that it can grow.
func (x *index) sizeForRule(r *Request, s *classShape, asked *constraints) int {
	if r.Elastic {
		return int(max(r.NodesMax, s.nodesMin))
	}
	if s.units <= 1 || s.nodesMin == s.nodesMax || len(s.part.Network.BlockSizes) == 0 {
		return int(s.nodesMin)
	}
	var picks []pick
	s.part.slots.each(func(slot int) bool {
		if units := x.capacity(x.nodes[slot].kind, s); units > 0 && asked.admits(slot) {
			picks = append(picks, pick{slot: slot, units: units})
		}
		return true
	})
	return max(int(s.nodesMin), fewestNodesFor(&s.shape, picks, 0, new([]int)))
}

// withRule returns constraints, which may be nil, with a rule added. It returns them unchanged if no choice of the partition's nodes
// could break the rule, so that a site with one fabric pays nothing for it.
func (x *index) withRule(asked *constraints, part *partition, rule fabric.Rule, key string) *constraints {
	domainOf, domains := x.numberZones(part.slots, rule.Domain)
	partOf, parts := x.numberZones(part.slots, rule.Part)
	limitsParts := rule.MaxParts > 0 && parts > rule.MaxParts
	if domains <= 1 && !limitsParts {
		return asked
	}
	c := constraints{sets: []bitset{part.slots}}
	if asked != nil {
		c = *asked
	}
	c.key, c.rule, c.withoutRule = key, rule, asked
	c.words += ", " + rule.String()
	if limitsParts {
		c.partOf = partOf
	}
	c.sets = x.splitSets(c.sets, domainOf, domains)
	return &c
}

// numberZones returns the number of each slot's zone, and how many zones there are. Only the slots of a set count.
func (x *index) numberZones(slots bitset, zoneOf func(fabric.Place) fabric.Zone) (bySlot []int32, count int) {
	bySlot = make([]int32, len(x.nodes))
	numbers := map[fabric.Zone]int32{}
	slots.each(func(slot int) bool {
		zone := zoneOf(x.nodes[slot].place())
		if _, known := numbers[zone]; !known {
			numbers[zone] = int32(len(numbers))
		}
		bySlot[slot] = numbers[zone]
		return true
	})
	return bySlot, len(numbers)
}

// splitSets divides each set by domain, and puts the smallest first: the others stay whole. One is left at least.
func (x *index) splitSets(sets []bitset, domainOf []int32, domains int) (split []bitset) {
	for _, set := range sets {
		pieces := make([]bitset, domains)
		set.each(func(slot int) bool {
			if pieces[domainOf[slot]] == nil {
				pieces[domainOf[slot]] = newBitset(len(x.nodes))
			}
			pieces[domainOf[slot]].set(slot)
			return true
		})
		split = append(split, slices.DeleteFunc(pieces, func(piece bitset) bool { return piece == nil })...)
	}
	if len(split) == 0 {
		return sets
	}
	slices.SortStableFunc(split, func(a, b bitset) int { return a.count() - b.count() })
	return split
}

// hasRule reports whether a rule of the network restricts the job's nodes.
func (a *constraints) hasRule() bool { return a != nil && a.rule != fabric.Rule{} }

// chooseDomain finds nodes for a shape with a rule. It takes the first domain that gives the job all the nodes it may have, none of
// them degraded, and otherwise the best of the others. The receiver is a value for the same reason as in arrange.
func (ns nodeSearch) chooseDomain(s *classShape) (best []pick) {
	candidates, count := ns.candidates(s, s.least())
	if count < int(s.nodesMin) {
		return nil
	}
	candidates = slices.Clone(candidates)
	bestMissing, bestDegraded := 0, 0
	for _, set := range s.constraints.sets {
		if Mask(set).countIn(Mask(candidates)) < int(s.nodesMin) {
			continue
		}
		picks := ns.chooseBesideSpares(s, set)
		if picks == nil {
			continue
		}
		missing, degraded := 0, 0
		if s.units <= 1 {
			missing = int(s.nodesMax) - len(picks)
		}
		for _, p := range picks {
			degraded += boolInt(ns.idx.degraded.has(p.slot))
		}
		if missing+degraded == 0 {
			return picks
		}
		if best == nil || cmp.Or(missing-bestMissing, degraded-bestDegraded) < 0 {
			best, bestMissing, bestDegraded = slices.Clone(picks), missing, degraded
		}
	}
	return best
}

// chooseBesideSpares finds a shape's own nodes in one set, where the rule leaves a place for its spares too.
func (ns *nodeSearch) chooseBesideSpares(s *classShape, set bitset) []pick {
	all := s.withSpares()
	if all == s {
		return ns.chooseInSet(s, set)
	}
	picks := ns.chooseInSet(all, set)
	if picks == nil {
		return nil
	}
	if partOf := s.constraints.partOf; partOf != nil {
		parts, within := s.constraints.partsOf(picks), newBitset(len(ns.idx.nodes))
		set.each(func(slot int) bool {
			within.put(slot, parts[partOf[slot]])
			return true
		})
		set = within
	}
	return ns.chooseInSet(s, set)
}

func (ns *nodeSearch) chooseInSet(s *classShape, set bitset) []pick {
	one := s.among(set)
	if !s.constraints.arranges(ns.fitter.ledger.now) {
		return ns.choose(one)
	}
	narrow := *s.constraints
	narrow.sets = []bitset{set}
	one.constraints = &narrow
	return ns.arrange(one)
}

// partsOf returns the parts that have some of the picks; nil if the parts are not limited.
func (a *constraints) partsOf(picks []pick) map[int32]bool {
	if a.partOf == nil {
		return nil
	}
	parts := map[int32]bool{}
	for _, p := range picks {
		parts[a.partOf[p.slot]] = true
	}
	return parts
}

// partSlots are the slots of one part that can take a share of the job, and the sum of their units.
type partSlots struct {
	slots []int
	units int
}

// inFewParts chooses nodes in no more parts than the rule allows. It takes the largest parts, and last the smallest that suffices,
// so that large ones stay whole.
func (g *arranger) inFewParts(slots []int) []pick {
	fixed, open, room := g.divideByPart(slots)
	switch {
	case room < 0:
		return nil
	case room >= len(open):
		return g.inAnyParts(slots)
	case room == 0:
		return g.inParts(fixed, nil)
	}
	largest := open[:room]
	best := g.inParts(fixed, largest)
	if best == nil {
		return g.inOtherParts(fixed, open, room)
	}
	missing := len(best) - len(fixed)
	for _, part := range largest[:room-1] {
		missing -= len(part.slots)
	}
	for _, last := range slices.Backward(open[room:]) {
		if len(last.slots) >= missing {
			if picks := g.inParts(fixed, append(slices.Clone(largest[:room-1]), last)); len(picks) == len(best) {
				return picks
			}
			break
		}
	}
	return best
}

// divideByPart returns the slots of the parts that the job uses in any case, the other parts with the largest first, and how many
// of those the rule still allows.
func (g *arranger) divideByPart(slots []int) (fixed []int, open []partSlots, room int) {
	used := map[int32]bool{}
	for part := range g.a.usedParts {
		used[part] = true
	}
	for _, slot := range g.s.include {
		used[g.a.partOf[slot]] = true
	}
	indexes := map[int32]int{}
	for _, slot := range slots {
		part := g.a.partOf[slot]
		if used[part] {
			fixed = append(fixed, slot)
			continue
		}
		if _, known := indexes[part]; !known {
			indexes[part], open = len(open), append(open, partSlots{})
		}
		p := &open[indexes[part]]
		p.slots, p.units = append(p.slots, slot), p.units+int(g.units[slot])
	}
	slices.SortStableFunc(open, func(a, b partSlots) int {
		if g.s.units > 1 {
			return cmp.Or(b.units-a.units, len(b.slots)-len(a.slots))
		}
		return len(b.slots) - len(a.slots)
	})
	return fixed, open, max(g.a.rule.MaxParts, len(g.a.usedParts)) - len(used)
}

func (g *arranger) inParts(fixed []int, parts []partSlots) []pick {
	slots := slices.Clone(fixed)
	for _, part := range parts {
		slots = append(slots, part.slots...)
	}
	if len(slots) < int(g.s.nodesMin) {
		return nil
	}
	return g.inAnyParts(slots)
}

// inOtherParts tries other choices of so many parts, after the largest did not do. That helps only if nodes differ.
func (g *arranger) inOtherParts(fixed []int, open []partSlots, room int) []pick {
	if nodesAreAlike := g.s.units <= 1 && g.a.seats == nil && !g.a.contiguous && !g.bounded(); nodesAreAlike {
		return nil
	}
	tries := 0
	var extend func(chosen []partSlots, from int) []pick
	extend = func(chosen []partSlots, from int) []pick {
		if len(chosen) == room {
			tries++
			return g.inParts(fixed, chosen)
		}
		for i := from; i+room-len(chosen) <= len(open) && tries < switchTries; i++ {
			if picks := extend(append(chosen, open[i]), i+1); picks != nil {
				return picks
			}
		}
		return nil
	}
	return extend(nil, 0)
}

// mostWithinRule returns the largest number of some slots that one job could have under its rule.
func (a *constraints) mostWithinRule(slots bitset) (most int) {
	for _, set := range a.sets {
		inSet := both(set, slots)
		if a.partOf == nil {
			most = max(most, inSet.count())
			continue
		}
		counts := make([]int, slices.Max(a.partOf)+1)
		inSet.each(func(slot int) bool {
			counts[a.partOf[slot]]++
			return true
		})
		slices.Sort(counts)
		sum := 0
		for _, count := range counts[len(counts)-a.rule.MaxParts:] {
			sum += count
		}
		most = max(most, sum)
	}
	return most
}

// describeRule says, to follow on a count of slots, how many of them the rule lets one job have; nothing if it allows all.
func (a *constraints) describeRule(slots bitset) string {
	if !a.hasRule() {
		return ""
	}
	if most := a.mostWithinRule(slots); most < slots.count() {
		return fmt.Sprintf(", but the network's rule allows at most %d of them together", most)
	}
	return ""
}

// impossibleWithRule says why a shape with a rule can never start. It blames the rule only if the shape would fit without it.
func (inv *inventory) impossibleWithRule(s *classShape) string {
	x, unruled := inv.idx, *s
	unruled.constraints = s.constraints.withoutRule
	if why := inv.possibleOnAllNodes(&unruled); why.Code == BadConstraints {
		return why.Sentence
	}
	qualified := newBitset(len(x.nodes))
	s.constraints.union().each(func(slot int) bool {
		qualified.put(slot, !slices.Contains(s.exclude, slot) && x.capacity(x.nodes[slot].kind, s) > 0)
		return true
	})
	var required []fabric.Place
	for _, slot := range s.include {
		required = append(required, x.nodes[slot].place())
	}
	if s.constraints.rule.Check(required) != nil {
		return fmt.Sprintf("asks for nodes that are not %s", s.constraints.rule)
	}
	return fmt.Sprintf("needs %s; partition %s has %s that qualify%s",
		need(s), s.part.Name, textfmt.Plural(qualified.count(), "node"), s.constraints.describeRule(qualified))
}
