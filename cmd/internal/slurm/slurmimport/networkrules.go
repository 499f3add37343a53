package slurmimport

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// topologyInUse is what decides which rules Slurm enforces on the nodes of a job.
type topologyInUse struct {
	// kind is "tree" or "block", and origin the field that says so; nil if Slurm enforces no topology.
	kind   string
	origin *field
	// blockSizes has the sizes, separated by commas; nil if none are given.
	blockSizes *field
}

// defaultBlockLevels is how many sizes Slurm enforces without BlockSizes: that of the first block, and its doublings
// up to 16 times.
const defaultBlockLevels = 5

// convertNetworkRules turns on what the site's topology plug-in enforced. It runs after an invalid topology has been left out.
func (im *importer) convertNetworkRules() {
	isOptional := im.convertTopologyParam()
	switch use := im.topology; {
	case use.origin == nil:
	case len(im.cluster.Topology) == 0:
		im.note(NotCarried, use.origin, "without the topology, jobs may span fabrics and blocks; add it, and set one_fabric or block_sizes")
	case use.kind == "block":
		im.convertBlockSizes()
	case isOptional:
		im.cluster.Settings.OneFabric = apiv1.FabricRule_FABRIC_RULE_WITH_SWITCHES
		im.note(Changed, use.origin, "as with TopoOptional, only a job with --switches stays below one top switch (one_fabric: with_switches)")
	default:
		im.cluster.Settings.OneFabric = apiv1.FabricRule_FABRIC_RULE_ALWAYS
		im.note(Changed, use.origin, "as in Slurm, a job stays below one top switch (one_fabric: always); unlike there, that also holds "+
			"with --contiguous, --spread-job and LLN, and nodes at no switch form a fabric of their own")
	}
}

// convertTopologyParam explains each option, and reports whether TopoOptional is among them.
func (im *importer) convertTopologyParam() (isOptional bool) {
	all := im.globals.take("TopologyParam")
	if all == nil {
		return false
	}
	part := *all
	for _, part.value = range value.Items(all.value) {
		switch strings.ToLower(part.value) {
		case "topooptional":
			isOptional = true
			if im.topology.kind != "tree" {
				im.note(NotNeeded, &part, "TopoOptional has an effect only on a tree")
			}
		case "routetree", "routepart":
			im.note(NotNeeded, &part, "%s: the controllers reach each node directly", part.value)
		case "switchasnoderank":
			im.note(NotNeeded, &part, "%s: ranks always follow the network", part.value)
		case "dragonfly":
			im.note(NotCarried, &part, "a large job is packed onto few switches, not spread over many")
		default:
			im.note(NotCarried, &part, "Muster has no such option")
		}
	}
	return isOptional
}

func (im *importer) convertBlockSizes() {
	sizes := defaultBlockSizes(im.cluster.Topology)
	if given := im.topology.blockSizes; given != nil {
		given.taken = true
		var err error
		if sizes, err = parseBlockSizes(given.value); err != nil {
			im.note(NotCarried, given, "jobs may span blocks until block_sizes is set: %v", err)
			return
		}
	}
	if len(sizes) == 0 {
		im.note(NotCarried, im.topology.origin, "the topology has no block")
		return
	}
	im.cluster.Settings.BlockSizes = sizes
	im.note(Changed, im.topology.origin, "as in Slurm, a job without --segment stays within the smallest size that holds it (block_sizes: %v); "+
		"unlike there, a segment may exceed the first size, a node range may get more than its minimum, "+
		"and nodes in no block run jobs among themselves", sizes)
}

// defaultBlockSizes returns nil if there is no block.
func defaultBlockSizes(topology []*apiv1.Switch) (sizes []uint32) {
	first := slices.IndexFunc(topology, (*apiv1.Switch).GetBlock)
	if first < 0 {
		return nil
	}
	nodes, _ := notation.Expand(topology[first].Nodes) // A topology that cannot be read has been left out.
	for level := range defaultBlockLevels {
		sizes = append(sizes, uint32(len(nodes))<<level)
	}
	return sizes
}

// parseBlockSizes accepts the larger sizes in any order, as Slurm does.
func parseBlockSizes(text string) (sizes []uint32, err error) {
	for word := range strings.SplitSeq(text, ",") {
		size, err := strconv.ParseUint(strings.TrimSpace(word), 10, 32)
		if err != nil {
			return nil, fmt.Errorf("%q is not a number of nodes", word)
		}
		sizes = append(sizes, uint32(size))
	}
	slices.Sort(sizes[1:])
	sizes = slices.Compact(sizes)
	return sizes, fabric.CheckBlockSizes(sizes)
}
