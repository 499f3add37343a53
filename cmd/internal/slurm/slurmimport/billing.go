package slurmimport

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// SlurmUnit is the price of one of Slurm's billing units in a converted configuration.
const SlurmUnit = 1000

// convertBilling gives each partition its weights. Where there are none, Slurm bills one unit for each CPU.
func (im *importer) convertBilling(settings *apiv1.PrioritySettings) {
	if len(im.cluster.Partitions) == 0 {
		return
	}
	settings.Billing = &apiv1.Billing{Cpu: SlurmUnit}
	for _, p := range im.cluster.Partitions {
		weights := im.partitionLines[p.Name].take("TRESBillingWeights")
		if weights.text() == "" {
			continue
		}
		p.Billing = im.convertWeights(weights, im.gpuTypesOf(p))
		im.note(Default, &field{key: "billing"}, "billing in a job's ReqTRES, and in the totals of nodes and partitions, is the number of CPUs")
	}
}

// convertWeights adds the weight of a type of GPU to that of all GPUs, if the partition has no other type.
func (im *importer) convertWeights(weights *field, gpuTypes []string) *apiv1.Billing {
	var billing, ofType apiv1.Billing
	for entry := range strings.SplitSeq(strings.ToLower(weights.value), ",") {
		tres, weight, _ := strings.Cut(strings.TrimSpace(entry), "=")
		gpuType, isOfType := strings.CutPrefix(tres, "gres/gpu:")
		var err error
		switch {
		case !isOfType:
			err = partition.SetWeight(&billing, entry)
		case slices.Equal(gpuTypes, []string{gpuType}):
			err = partition.SetWeight(&ofType, "gres/gpu="+weight)
		case len(gpuTypes) == 0 || slices.Contains(gpuTypes, gpuType):
			im.note(NotCarried, weights, "%s is not billed; a partition has one price for all its GPUs, so give each type its own partition", entry)
		}
		if err != nil {
			im.note(NotCarried, weights, "%v", err)
		}
	}
	if im.hasPriorityFlag("max_tres") {
		billing.Gpu = max(billing.Gpu, ofType.Gpu)
	} else {
		billing.Gpu += ofType.Gpu
	}
	return &billing
}

// gpuTypesOf returns the types of the GPUs in a partition.
func (im *importer) gpuTypesOf(p *apiv1.Partition) (types []string) {
	names, _ := notation.Expand(p.Nodes) // dropInvalid explains a list that cannot be read.
	slices.Sort(names)
	for _, n := range im.nodes {
		if _, isListed := slices.BinarySearch(names, n.name); isListed || p.Nodes == state.AllNodes {
			types = append(types, gpuTypesIn(n.line.find("Gres"))...)
		}
	}
	slices.Sort(types)
	return slices.Compact(types)
}

func (im *importer) hasPriorityFlag(flag string) bool {
	return slices.Contains(value.Names(im.globals.find("PriorityFlags").text()), flag)
}

// convertPriorityFlags gives a note to each flag that is lost.
func (im *importer) convertPriorityFlags(settings *apiv1.PrioritySettings) {
	flags := im.globals.take("PriorityFlags")
	for _, flag := range value.Names(flags.text()) {
		switch flag {
		case "max_tres":
			settings.BillLargest = true
		case "fair_tree":
			im.note(NotNeeded, flags, "fair share is always Fair Tree")
		default:
			im.note(NotCarried, flags, "the flag %s is not supported; only MAX_TRES is", strings.ToUpper(flag))
		}
	}
}
