package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// proberSample is how many nodes of a wide attempt probe a silent one. Each probe costs a TLS handshake and two Syncs.
const proberSample = 16

// Probers returns the nodes of an attempt that probe its silent nodes: all of a small attempt, and one that is in contact from each
// sixteenth of a wide one.
func Probers(v *View, a *apiv1.Attempt) []uint32 {
	nodes := records.NodesOf(a.Placement)
	if len(nodes) <= 2*proberSample || v.Level() < level.SampledProbes {
		return nodes
	}
	isInContact := func(number uint32) bool {
		n := v.Node(number)
		return n.GetState() == records.NodeUp && !n.Suspect && !records.IsVacant(a, number)
	}
	sample := make([]uint32, 0, proberSample)
	for i := range proberSample {
		part := nodes[i*len(nodes)/proberSample : (i+1)*len(nodes)/proberSample]
		if at := slices.IndexFunc(part, isInContact); at >= 0 {
			sample = append(sample, part[at])
		}
	}
	return sample
}
