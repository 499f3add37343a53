package slurmimport

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func (im *importer) convertPartitions(statements []statement) {
	im.sets = im.nodeSets(statements)
	isLinear := strings.HasSuffix(im.globals.find("SelectType").text(), "linear")
	memory, mostMemory := im.globals.take("DefMemPerCPU"), im.globals.take("MaxMemPerCPU")
	for _, s := range withDefaults(statements, "PartitionName", partitionScope) {
		p := &apiv1.Partition{Name: s[0].value}
		if im.partitionLines[p.Name] != nil {
			im.noteAll(NotCarried, s[:1], "the partition is defined already; the first definition is used")
			continue
		}
		im.partitionLines[p.Name] = s
		if memory != nil && s.find("DefMemPerNode") == nil {
			im.setPartitionField(p, memory)
		}
		if mostMemory != nil && s.find("MaxMemPerNode") == nil {
			im.setPartitionField(p, mostMemory)
		}
		for _, key := range partition.Keys {
			isConvertedLater := key == "PreemptMode" || key == "TRESBillingWeights"
			if f := s.find(key); f != nil && !isConvertedLater {
				im.setPartitionField(p, f)
			}
		}
		if p.MaxMemoryPerCpuMb > 0 {
			im.note(Changed, cmp.Or(s.find("MaxMemPerCPU"), mostMemory), "it adds CPUs at submission, by the job's first partition, "+
				"and only for --mem-per-cpu and a --mem above 0")
		}
		if isLinear {
			im.globals.take("SelectType")
		}
		if isLinear || strings.EqualFold(s.find("Exclusive").text(), "NODE") {
			s.take("Exclusive")
			p.Exclusive = true
		}
		im.resolveNodes(p, s, im.sets)
		im.resolveConflicts(p, s)
		im.cluster.Partitions = append(im.cluster.Partitions, p)
	}
}

func (im *importer) setPartitionField(p *apiv1.Partition, f *field) {
	f.taken = true
	if f.is("State") && (strings.EqualFold(f.value, "DRAIN") || strings.EqualFold(f.value, "INACTIVE")) {
		p.Down = true
		im.note(Changed, f, "the partition is down: it accepts jobs, but starts none")
		return
	}
	if err := partition.Set(p, f.key, f.value); err != nil {
		im.note(NotCarried, f, "%v", err)
	}
}

// resolveConflicts does what Slurm does with keys that contradict each other.
func (im *importer) resolveConflicts(p *apiv1.Partition, s statement) {
	if p.MaxTimeS != 0 && p.DefaultTimeS > p.MaxTimeS {
		p.DefaultTimeS = 0
		im.note(NotNeeded, s.find("DefaultTime"), "it exceeds the MaxTime of partition %s, which is the default there, as in Slurm", p.Name)
	}
	if len(p.AllowAccounts) > 0 && len(p.DenyAccounts) > 0 {
		p.DenyAccounts = nil
		im.note(NotNeeded, s.find("DenyAccounts"), "Slurm ignores it beside AllowAccounts")
	}
	if len(p.AllowQos) > 0 && len(p.DenyQos) > 0 {
		p.DenyQos = nil
		im.note(NotNeeded, s.find("DenyQos"), "Slurm ignores it beside AllowQos")
	}
	for _, other := range im.cluster.Partitions {
		if p.IsDefault && other.IsDefault {
			other.IsDefault = false
			im.note(NotNeeded, im.partitionLines[other.Name].find("Default"), "a later partition is the default")
		}
	}
	if f := s.find("PriorityTier"); f.text() == "0" {
		im.note(Changed, f, "the lowest tier is 1, which is also the default; to keep this partition below the others, raise theirs")
	}
}

// nodeSets returns the nodes of each NodeSet: those that it lists and those with its feature.
func (im *importer) nodeSets(statements []statement) map[string][]string {
	sets := map[string][]string{}
	for _, s := range statements {
		if !s[0].is("NodeSet") {
			continue
		}
		s[0].taken = true
		list, feature := s.take("Nodes"), s.take("Feature")
		isAll := strings.EqualFold(list.text(), state.AllNodes)
		var names []string
		if !isAll {
			var err error
			if names, err = notation.Expand(list.text()); err != nil {
				im.note(NotCarried, list, "%v", err)
			}
		}
		for _, n := range im.nodes {
			hasFeature := feature != nil && slices.Contains(strings.Split(n.options.Features, ","), feature.value)
			if isAll || hasFeature {
				names = append(names, n.name)
			}
		}
		if feature != nil {
			im.note(Changed, feature, "partitions list the nodes that have this feature today; add new nodes to them by name")
		}
		sets[s[0].value] = names
	}
	return sets
}

// resolveNodes replaces the names of node sets by their nodes. dropInvalid explains a list that is empty or cannot be read.
func (im *importer) resolveNodes(p *apiv1.Partition, s statement, nodeSets map[string][]string) {
	listed, err := notation.Expand(p.Nodes)
	if err != nil || p.Nodes == state.AllNodes {
		return
	}
	var names []string
	for _, name := range listed {
		if members, isSet := nodeSets[name]; isSet {
			names = append(names, members...)
		} else {
			names = append(names, name)
		}
		if len(names) > 2*maxNodes {
			im.note(NotCarried, s.find("Nodes"), "a cluster has at most %d nodes", maxNodes)
			names = nil
			break
		}
	}
	p.Nodes = foldSet(names)
}

func (im *importer) convertTopology(statements []statement) {
	plugin := im.globals.find("TopologyPlugin")
	kind := strings.TrimPrefix(strings.ToLower(plugin.text()), "topology/")
	isUsed := kind == "tree" || kind == "block"
	switch {
	case plugin == nil:
	case isUsed && len(statements) == 0:
		im.note(NotCarried, plugin, "there is no topology.conf; name it with --topology-conf")
	case isUsed:
		im.topology = topologyInUse{kind: kind, origin: plugin}
	case kind == "3d_torus":
		im.note(NotCarried, plugin, "it enforces no rule, and only prefers close nodes; Muster does not know their coordinates")
	}
	for _, s := range statements {
		if sizes := s.find("BlockSizes"); sizes != nil {
			im.topology.blockSizes = sizes
		}
		isBlock := s[0].is("BlockName")
		if !isBlock && !s[0].is("SwitchName") {
			continue
		}
		if !isUsed && im.sources.TopologyConf == "" {
			im.noteAll(NotNeeded, s, "Slurm does not read it without a TopologyPlugin; to convert it, name the file with --topology-conf")
			continue
		}
		s[0].taken = true
		im.addSwitch(s[0], &apiv1.Switch{Name: s[0].value, Nodes: s.take("Nodes").text(), Switches: s.take("Switches").text(), Block: isBlock})
	}
}

func (im *importer) addSwitch(origin *field, entry *apiv1.Switch) {
	if entry.Block && entry.Nodes == "" {
		im.note(Changed, origin, "the block has no nodes and is left out, so later blocks form other groups; list its future nodes to keep its place")
		return
	}
	im.cluster.Topology = append(im.cluster.Topology, entry)
	if im.origins["switches"] == nil {
		im.origins["switches"] = origin
	}
}
