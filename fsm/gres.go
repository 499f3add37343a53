package fsm

import (
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/shape"
)

// checkGres checks that a node has the other devices that a placement takes there, each name once.
func checkGres(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	for i, s := range g.Gres {
		if shape.Trim(s.Mask) == nil || i > 0 && g.Gres[i-1].Name >= s.Name {
			return txn.Refuse("PLACEMENT_INVALID", "node "+n.Spec.Name, "the placement names the devices %q without taking any, twice or out of order", s.Name)
		}
		if shape.Without(s.Mask, shape.GresUnits(n.Spec, s.Name, "")) != nil {
			return txn.Refuse("PLACEMENT_INVALID", "node "+n.Spec.Name, "the placement takes %s devices that node %s does not have", s.Name, n.Spec.Name)
		}
	}
	return nil
}

// usable checks that nothing is taken that is out of use because of a condition.
func (c *placementCheck) usable(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	for _, d := range []struct {
		what, reason string
		mask         []uint64
		of           func(*apiv1.Condition) []uint64
	}{
		{"CPU", "CPUS_UNUSABLE", shape.Common(g.CpuMask, n.CpusUnusableMask), (*apiv1.Condition).GetCpuMask},
		{"GPU", "GPUS_UNUSABLE", shape.Common(g.GpuMask, n.GpusUnusableMask), (*apiv1.Condition).GetGpuMask},
	} {
		if d.mask == nil {
			continue
		}
		for _, condition := range n.Conditions {
			if condition.Severity == conditionFailed && shape.Overlap(d.of(condition), d.mask) {
				return txn.Refuse(d.reason, "node "+n.Spec.Name, "%s %s of node %s gets no new work: %s", d.what, notation.Mask(d.mask), n.Spec.Name,
					conditionSentence(condition))
			}
		}
		return txn.Refuse(d.reason, "node "+n.Spec.Name, "%s %s of node %s gets no new work", d.what, notation.Mask(d.mask), n.Spec.Name)
	}
	return nil
}
