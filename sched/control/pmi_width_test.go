package control

import (
	"slices"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAStartHasAPMITreeOnlyIfAllNodesWithAStepAreReadyForIt(t *testing.T) {
	w := &waiting{steps: map[uint32][]uint32{0: {0}, 1: {0}}}
	for name, c := range map[string]struct {
		isStep         bool
		reported, want []uint32
	}{
		"all agree":             {true, []uint32{2, 2, 2}, []uint32{2, 0, 0}},
		"an old leaf":           {true, []uint32{2, 2, 0}, []uint32{0, 0, 0}},
		"an old first node":     {true, []uint32{0, 2, 2}, []uint32{0, 0, 0}},
		"the setting changed":   {false, []uint32{2, 3, 0}, []uint32{0, 0, 0}},
		"a node without a step": {false, []uint32{2, 2, 0}, []uint32{2, 0, 0}},
	} {
		var prepared []*apiv1.PreparedNode
		for node, width := range c.reported {
			prepared = append(prepared, &apiv1.PreparedNode{Node: uint32(node), PmiWidth: width})
		}
		w.agreeOnPMIWidth(workKey{isStep: c.isStep}, prepared)
		if !slices.EqualFunc(prepared, c.want, func(p *apiv1.PreparedNode, want uint32) bool { return p.PmiWidth == want }) {
			t.Errorf("%s: %v", name, prepared)
		}
	}
}
