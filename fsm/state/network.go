package state

import (
	"slices"

	"github.com/muster-hpc/muster/proto/fabric"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Network reads the switches of a configuration. The error is a sentence.
func Network(s *apiv1.Settings) (*fabric.Map, error) {
	var all []fabric.Switch
	for _, w := range s.GetSwitches() {
		all = append(all, fabric.Switch{Name: w.Name, Nodes: w.Nodes, Switches: w.Switches, Block: w.Block})
	}
	return fabric.New(all)
}

// NetworkRules returns the hard rules for the nodes of each job; nil if there are none.
func (v *View) NetworkRules() *fabric.Rules { return v.rules }

func networkRules(s *apiv1.Settings) *fabric.Rules {
	oneFabric := s.GetOneFabric() != apiv1.FabricRule_FABRIC_RULE_UNSPECIFIED
	if !oneFabric && len(s.GetBlockSizes()) == 0 {
		return nil
	}
	rules := &fabric.Rules{
		OneFabric: oneFabric, OnlyWithSwitches: s.OneFabric == apiv1.FabricRule_FABRIC_RULE_WITH_SWITCHES,
		BlockSizes: s.BlockSizes, BlockOrder: map[string]int{},
	}
	for _, w := range s.Switches {
		if w.Block {
			rules.BlockOrder[w.Name] = len(rules.BlockOrder)
		}
	}
	return rules
}

// Place returns where a node is in the network: as configured, or else as it reports.
func (v *View) Place(n *apiv1.NodeSpec) fabric.Place {
	return v.network.Place(n.GetName(), fabric.Reported(n.GetSwitches(), n.GetBlock()))
}

// HasFeature tells whether any node has a feature.
func (v *View) HasFeature(name string) bool {
	for key := range v.features.From(nodeName{name: name}) {
		return key.name == name
	}
	return false
}

// Features returns up to limit features that nodes have, each once, in the order of the alphabet.
func (v *View) Features(limit int) []string {
	var names []string
	next := nodeName{}
	for len(names) < limit {
		found := false
		for key := range v.features.From(next) {
			names, next, found = append(names, key.name), nodeName{name: key.name + "\x00"}, true
			break
		}
		if !found {
			break
		}
	}
	return names
}

// indexFeatures takes in what a node says of itself; before is what it said last.
func (s *State) indexFeatures(n *apiv1.Node, before []string) {
	if slices.Equal(before, n.Spec.Features) {
		return
	}
	for _, f := range before {
		s.features.Delete(nodeName{f, n.Number})
	}
	for _, f := range n.Spec.Features {
		s.features.Put(nodeName{f, n.Number})
	}
}

func (v *View) countFeatures() int {
	count := 0
	for n := range v.Nodes() {
		names := slices.Clone(n.Spec.Features)
		slices.Sort(names)
		count += len(slices.Compact(names))
	}
	return count
}
