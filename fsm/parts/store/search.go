package store

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// NodeSearch answers a question that is asked again after the change of each node of a wide attempt, such as "is one still
// drained?". It begins where it last found a node, so all those questions together read the list about once. Its memory is no
// part of the state, and changes no answer.
type NodeSearch struct {
	at int
	// nodes are those of placement.
	placement *apiv1.Placement
	nodes     []uint32
}

// Any is slices.ContainsFunc.
func (s *NodeSearch) Any(nodes []uint32, is func(uint32) bool) bool {
	from := min(s.at, len(nodes))
	if i := slices.IndexFunc(nodes[from:], is); i >= 0 {
		s.at = from + i
		return true
	}
	i := slices.IndexFunc(nodes[:from], is)
	s.at = max(i, 0)
	return i >= 0
}

// AnyOf is Any for the nodes of a placement.
func (s *NodeSearch) AnyOf(p *apiv1.Placement, is func(uint32) bool) bool {
	if s.placement != p {
		s.placement, s.nodes = p, records.NodesOf(p)
	}
	return s.Any(s.nodes, is)
}
