package sched

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/constraint"
	"github.com/muster-hpc/muster/proto/fabric"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// constraints is what a job asks of its nodes besides their size, as the nodes are now. nil asks for nothing.
type constraints struct {
	// key tells it from others in the same partition.
	key string
	// sets are sets of slots: all nodes must be in the same one. There is at least one.
	sets []bitset
	// seats are numbers of nodes with something, signs has what each slot can be counted for; nil if nothing is counted.
	seats []int
	signs []uint8
	// segment nodes at a time must be in one block, contiguous ones follow one another by name.
	segment    int
	contiguous bool
	// switches bounds the leaf switches until a time.
	switches int
	until    Time
	// rule is the network's hard rule, whose domains divide the sets. withoutRule is what the job itself asks for.
	rule        fabric.Rule
	withoutRule *constraints
	// partOf numbers the part of each slot; nil unless the rule limits the parts. usedParts are those of nodes that the job already has.
	partOf    []int32
	usedParts map[int32]bool
	// unknown is a feature that it names and no node has; empty if there is none.
	unknown string
	// joint: the nodes are those of several components.
	joint bool
	// words say it in sentences.
	words string
}

// resolved is what became of a request: the same for all that ask for it.
type resolved struct {
	constraints *constraints
	never       Reason
}

// arranges tells whether nodes have to be chosen with regard to each other at that time, beyond being in one set.
func (a *constraints) arranges(at Time) bool {
	return a.joint || a.partOf != nil || a.seats != nil || a.segment > 0 || a.contiguous || a.switches > 0 && at < a.until
}

// limitsSwitches reports whether a request ever waits for few switches.
func (r *Request) limitsSwitches() bool { return r.Switches > 0 && r.SwitchesUntil != 0 }

// askedConstraints resolves what a request asks for in a partition. gang tells that it may get several nodes.
func (x *index) askedConstraints(r *Request, part *partition, gang bool) (*constraints, Reason) {
	mixed := r.MixedProfiles || !gang || len(x.profiles) == 0
	if r.Constraint == "" && mixed && r.Segment == 0 && !r.limitsSwitches() && !r.Contiguous && r.TmpDiskMB == 0 {
		return nil, Reason{}
	}
	key := fmt.Sprintf("%s|%q|%t|%d|%d|%d|%t|%d", part.Name, r.Constraint, mixed, r.Segment, r.Switches, r.SwitchesUntil, r.Contiguous, r.TmpDiskMB)
	got, known := x.constraints[key]
	if !known {
		got.constraints, got.never = x.resolve(r, part, mixed)
		if got.constraints != nil {
			got.constraints.key = key
		}
		x.constraints[key] = got
	}
	return got.constraints, got.never
}

func (x *index) resolve(r *Request, part *partition, mixed bool) (*constraints, Reason) {
	a := &constraints{segment: int(r.Segment), switches: int(r.Switches), until: r.SwitchesUntil, contiguous: r.Contiguous}
	a.words = wordsOf(r)
	a.sets = []bitset{x.withTmpDisk(part.slots, r.TmpDiskMB)}
	if r.Constraint != "" {
		c, err := constraint.Parse(r.Constraint)
		if err != nil {
			return nil, Reason{BadConstraints, "its constraint " + err.Error()}
		}
		a.unknown = x.unknown(c)
		a.count(x, c)
		a.among(x, c)
	}
	if !mixed {
		a.words += ", all of one profile"
		var sets []bitset
		for _, set := range a.sets {
			for _, profile := range x.profiles {
				sets = append(sets, both(set, profile))
			}
		}
		a.sets = sets
	}
	a.sets = distinctSets(a.sets)
	return a, Reason{}
}

// withTmpDisk returns the slots of a set that have this much temporary disk space. It may return the set itself.
func (x *index) withTmpDisk(slots bitset, leastMB uint64) bitset {
	if leastMB == 0 {
		return slots
	}
	enough := newBitset(len(x.nodes))
	for slot, n := range x.nodes {
		enough.put(slot, slots.has(slot) && n.TmpDiskMB >= leastMB)
	}
	return enough
}

// wordsOf says what is asked for, for sentences: " with features a&b, in segments of 4 nodes in one block".
func wordsOf(r *Request) string {
	var words []string
	if r.Constraint != "" {
		words = append(words, "with features "+r.Constraint)
	}
	if r.TmpDiskMB > 0 {
		words = append(words, fmt.Sprintf("with %d MiB of temporary disk space", r.TmpDiskMB))
	}
	if r.Segment > 0 {
		words = append(words, fmt.Sprintf("each %d of them in one block", r.Segment))
	}
	if r.limitsSwitches() {
		noun := "switches"
		if r.Switches == 1 {
			noun = "switch"
		}
		words = append(words, fmt.Sprintf("at no more than %d %s", r.Switches, noun))
	}
	if r.Contiguous {
		words = append(words, "that follow one another by name")
	}
	if len(words) == 0 {
		return ""
	}
	return ", " + strings.Join(words, ", ")
}

// unknown returns a feature that a constraint names and no node has.
func (x *index) unknown(c *constraint.Constraint) string {
	for _, name := range c.Features() {
		if !slices.ContainsFunc(x.features, func(list []string) bool { return slices.Contains(list, name) }) {
			return name
		}
	}
	return ""
}

// count notes what each slot can be counted for.
func (a *constraints) count(x *index, c *constraint.Constraint) {
	if len(c.Counts) == 0 {
		return
	}
	for _, n := range c.Counts {
		a.seats = append(a.seats, n.Nodes)
	}
	signs := make([]uint8, len(x.features))
	for i, list := range x.features {
		signs[i] = uint8(c.Signature(list))
	}
	a.signs = make([]uint8, len(x.nodes))
	for slot, mark := range x.marks {
		a.signs[slot] = signs[mark]
	}
}

// among narrows the sets to nodes that have what is asked of each, and makes one of each alternative.
func (a *constraints) among(x *index, c *constraint.Constraint) {
	alternatives := c.Same
	if len(alternatives) == 0 {
		alternatives = []*constraint.Expr{nil}
	}
	var sets []bitset
	for _, same := range alternatives {
		holds := make([]bool, len(x.features))
		for i, list := range x.features {
			holds[i] = (c.Every == nil || c.Every.Holds(list)) && (same == nil || same.Holds(list))
		}
		set := newBitset(len(x.nodes))
		for slot, mark := range x.marks {
			set.put(slot, holds[mark])
		}
		for _, s := range a.sets {
			sets = append(sets, both(s, set))
		}
	}
	a.sets = sets
}

// distinctSets leaves out sets that are within others, and puts the smallest first: the others stay whole. One is left at least.
func distinctSets(sets []bitset) []bitset {
	slices.SortStableFunc(sets, func(a, b bitset) int { return a.count() - b.count() })
	var out []bitset
	for i, a := range sets {
		if !slices.ContainsFunc(sets[i+1:], func(b bitset) bool { return slices.Equal(both(a, b), a) }) {
			out = append(out, a)
		}
	}
	return out
}

// union of the sets: all slots that may take part.
func (a *constraints) union() bitset {
	if len(a.sets) == 0 { // No replacement suits a running job whose other nodes have lost a feature.
		return nil
	}
	all := slices.Clone(a.sets[0])
	for _, set := range a.sets[1:] {
		for w, word := range set {
			all[w] |= word
		}
	}
	return all
}

// among returns the shape for the nodes of one set only.
func (s *classShape) among(set bitset) *classShape {
	one := *s
	if s.only != nil {
		set = both(set, s.only)
	}
	one.only, one.constraints, one.demand = set, nil, nil
	return &one
}

// loose returns what is asked of each node by itself.
func (a *constraints) loose() *constraints {
	if a == nil {
		return nil
	}
	if a.joint {
		return a // Such a job starts without spares.
	}
	return &constraints{
		key: a.key + "|loose", sets: a.sets, words: a.words, unknown: a.unknown, rule: a.rule, withoutRule: a.withoutRule, partOf: a.partOf,
	}
}

// forSpares is what is asked of nodes that only might take part: they must be of a set that has all the others.
func (a *constraints) forSpares(own []pick) *constraints {
	if a == nil {
		return nil
	}
	loose := &constraints{key: a.key + "|spares", words: a.words, unknown: a.unknown, rule: a.rule, partOf: a.partOf, usedParts: a.partsOf(own)}
	for _, set := range a.sets {
		if !slices.ContainsFunc(own, func(c pick) bool { return !set.has(c.slot) }) {
			loose.sets = append(loose.sets, set)
		}
	}
	return loose
}

// byKind counts by kind the slots of a set.
func (x *index) byKind(set bitset, usable bool) []int {
	counts := make([]int, len(x.kinds))
	for w, word := range set {
		for ; word != 0; word &= word - 1 {
			n := x.nodes[w<<6+bits.TrailingZeros64(word)]
			switch {
			case !usable:
				counts[n.kind]++
			case x.up.has(n.slot):
				counts[n.usable]++
			}
		}
	}
	return counts
}

// admits tells whether a slot may take part with others.
func (a *constraints) admits(slot int) bool {
	return a == nil || slices.ContainsFunc(a.sets, func(set bitset) bool { return set.has(slot) })
}

// seated gives a request at least as many nodes as its constraint counts.
func seated(r *Request) (*Request, string) {
	if r.Constraint == "" {
		return r, ""
	}
	c, err := constraint.Parse(r.Constraint)
	if err != nil {
		return r, "its constraint " + err.Error()
	}
	least := uint32(c.Least())
	switch {
	case c.Counts != nil && r.Segment > 0:
		return r, "counts nodes with features and asks for segments: these exclude each other"
	case least <= r.NodesMin:
		return r, ""
	case r.NodesMax > 0 && r.NodesMax < least, r.NodesMax == 0 && r.NodesMin > 0:
		return r, fmt.Sprintf("asks for at most %d nodes, and counts %d in %s", max(r.NodesMin, r.NodesMax), least, r.Constraint)
	}
	more := *r
	more.NodesMin = least
	return &more, ""
}

// possibleAsked finds out whether a shape would fit with all that it asks for if nothing ran.
func (inv *inventory) possibleAsked(s *classShape) Reason {
	if inv.enoughAsked(s, true) {
		return Reason{}
	}
	if inv.enoughAsked(s, false) {
		return Reason{NodeNotAvail, inv.unavailable(s)}
	}
	if s.constraints.hasRule() {
		return Reason{BadConstraints, inv.impossibleWithRule(s)}
	}
	return Reason{BadConstraints, inv.impossibleAsked(s)}
}

// enoughAsked looks at empty nodes: those that are up with what can be used there, or all.
func (inv *inventory) enoughAsked(s *classShape, usable bool) bool {
	x, from := inv.idx, slices.Clone(s.slots())
	for _, slot := range s.exclude {
		from.clear(slot)
	}
	if usable {
		from = both(from, x.up)
	}
	const last = Never - 1 // Who waits for few switches only for a time needs no few.
	if s.constraints.arranges(last) {
		return x.arrange(s, from, func(s *classShape, slot int) uint32 {
			if usable {
				return x.capacity(x.nodes[slot].usable, s)
			}
			return x.capacity(x.nodes[slot].kind, s)
		}, nil, last) != nil
	}
	return slices.ContainsFunc(s.constraints.sets, func(set bitset) bool {
		set = both(set, from)
		return !slices.ContainsFunc(s.include, func(slot int) bool { return !set.has(slot) }) && inv.enough(s, x.byKind(set, usable), usable)
	})
}

// impossibleAsked says with numbers what the present nodes can't give.
func (inv *inventory) impossibleAsked(s *classShape) string {
	x, a := inv.idx, s.constraints
	if a.unknown != "" {
		return fmt.Sprintf("needs %s; no node has the feature %s", need(s), a.unknown)
	}
	for _, slot := range s.include {
		if !a.admits(slot) {
			return fmt.Sprintf("asks for node %s, which does not have what it asks for%s", x.nodes[slot].Name, a.words)
		}
	}
	all, together, largest := 0, 0, 0
	for _, set := range a.sets {
		n, blocks := 0, map[int32]int{}
		set.each(func(slot int) bool {
			if !slices.Contains(s.exclude, slot) && x.capacity(x.nodes[slot].kind, s) > 0 {
				n++
				if block := x.blocks[slot]; block >= 0 {
					blocks[block]++
					largest = max(largest, blocks[block])
				}
			}
			return true
		})
		all, together = all+n, max(together, n)
	}
	what := fmt.Sprintf("needs %s; partition %s has %s that qualify", need(s), s.part.Name, textfmt.Plural(all, "node"))
	if together < all {
		what += fmt.Sprintf(", at most %d of them together", together)
	}
	if a.segment > 0 {
		what += fmt.Sprintf(", and at most %d in a block", largest)
	}
	return what
}
