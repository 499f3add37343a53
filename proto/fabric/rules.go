package fabric

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// Rules are the hard rules that a cluster enforces on the nodes of each job. nil enforces none.
type Rules struct {
	// OneFabric keeps a job below one top switch. With OnlyWithSwitches, that holds only for a job that limits its switches.
	OneFabric, OnlyWithSwitches bool
	// BlockSizes are the enforced sizes in nodes. The first is that of a block, and the others are those of groups of blocks.
	BlockSizes []uint32
	// BlockOrder numbers the configured blocks from 0. A group of 4 blocks is those numbered 0 to 3, or 4 to 7, and so on.
	BlockOrder map[string]int
}

// CheckBlockSizes says what is wrong with Rules.BlockSizes; nil if nothing is.
func CheckBlockSizes(sizes []uint32) error {
	if slices.Contains(sizes, 0) {
		return errors.New("a block size is 0; give numbers of nodes, such as 18, 36, 72")
	}
	for i := 1; i < len(sizes); i++ {
		size, before := sizes[i], sizes[i-1]
		if size <= before || size%before != 0 || bits.OnesCount32(size/before) != 1 {
			return fmt.Errorf("block size %d follows %d; each size must be 2, 4, 8 or another power of two times the one before", size, before)
		}
	}
	return nil
}

// Rule is what Rules ask of one job: all its nodes are in one domain, and in at most MaxParts parts of it. The zero value asks
// nothing.
//
// Invariant: the rule for more nodes allows all that the rule for fewer nodes does.
type Rule struct {
	// MaxParts is 0 if the number of parts is not limited.
	MaxParts int

	rules     *Rules
	oneFabric bool
	// domainBlocks and partBlocks are the sizes of a domain and of a part, in blocks. domainBlocks is 0 if blocks do not matter.
	domainBlocks, partBlocks int
}

// allBlocks is Rule.domainBlocks for a job that is larger than every enforced size.
const allBlocks = -1

// For returns the rule for a job of so many nodes. Such a job gets the smallest enforced size that holds it, and there as few
// blocks or groups of the next smaller size as it needs. A job with segments has chosen its own use of blocks.
func (r *Rules) For(nodes int, hasSwitches, hasSegments bool) Rule {
	if r == nil {
		return Rule{}
	}
	rule := Rule{oneFabric: r.OneFabric && (hasSwitches || !r.OnlyWithSwitches)}
	if len(r.BlockSizes) == 0 || hasSegments {
		return rule
	}
	base := int(r.BlockSizes[0])
	rule.rules, rule.domainBlocks = r, allBlocks
	for _, size := range r.BlockSizes {
		if int(size) >= nodes {
			rule.domainBlocks = int(size) / base
			break
		}
		rule.partBlocks, rule.MaxParts = int(size)/base, (nodes+int(size)-1)/int(size)
	}
	if rule.MaxParts*rule.partBlocks == rule.domainBlocks { // The job may use all parts of its domain.
		rule.partBlocks, rule.MaxParts = 0, 0
	}
	return rule
}

// Zone identifies a domain or a part. Zones are only compared.
type Zone struct {
	fabric, block string
	group         int
}

// Domain returns the domain of a node. Nodes at no known switch count as one fabric, and nodes in no block as one block.
func (r Rule) Domain(p Place) Zone {
	zone := r.blockGroup(p, r.domainBlocks)
	if r.oneFabric && len(p.Switches) > 0 {
		zone.fabric = p.Switches[0]
	}
	return zone
}

// Part returns the part of its domain in which a node is.
func (r Rule) Part(p Place) Zone { return r.blockGroup(p, r.partBlocks) }

// blockGroup returns the group of so many blocks that has a node. A block that is not configured has no neighbours.
func (r Rule) blockGroup(p Place, blocks int) Zone {
	if blocks == 0 || p.Block == "" {
		return Zone{}
	}
	if blocks == allBlocks {
		return Zone{group: 1}
	}
	if number, isConfigured := r.rules.BlockOrder[p.Block]; isConfigured {
		return Zone{group: 1 + number/blocks}
	}
	return Zone{block: p.Block}
}

// Check says what is wrong with the nodes of a job; nil if nothing is. It has no subject.
func (r Rule) Check(places []Place) error {
	parts := map[Zone]bool{}
	for _, p := range places {
		parts[r.Part(p)] = true
		if r.Domain(p) != r.Domain(places[0]) || r.MaxParts > 0 && len(parts) > r.MaxParts {
			return fmt.Errorf("has nodes that are not %s", r)
		}
	}
	return nil
}

// String describes a job's nodes, and names the settings: "within one fabric (one_fabric)".
func (r Rule) String() string {
	var clauses, blocks []string
	if r.oneFabric {
		clauses = append(clauses, "within one fabric (one_fabric)")
	}
	switch {
	case r.domainBlocks == 1:
		blocks = append(blocks, "within one block")
	case r.domainBlocks > 1:
		blocks = append(blocks, fmt.Sprintf("within one group of %d blocks", r.domainBlocks))
	}
	switch {
	case r.partBlocks == 1:
		blocks = append(blocks, fmt.Sprintf("in at most %d blocks", r.MaxParts))
	case r.partBlocks > 1:
		blocks = append(blocks, fmt.Sprintf("in at most %d groups of %d blocks", r.MaxParts, r.partBlocks))
	}
	if len(blocks) > 0 {
		clauses = append(clauses, strings.Join(blocks, " and ")+" (block_sizes)")
	}
	return strings.Join(clauses, " and ")
}
