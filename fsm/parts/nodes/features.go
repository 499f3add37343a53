package nodes

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func withFeatures(spec *apiv1.NodeSpec, features []string) *apiv1.NodeSpec {
	next := proto.CloneOf(spec)
	next.Features = features
	return next
}

// setFeatures puts an operator's features in place of the agent's. Without any it restores the agent's.
func (m *Manager) setFeatures(n *apiv1.Node, features []string) *apiv1.ErrorDetail {
	if n.Power != nil {
		return txn.Refuse("NODE_INVALID", "node "+n.Spec.Name, "node %s has the features of pool %s; change its shape with `muster apply`", n.Spec.Name, n.Power.Pool)
	}
	reported := n.AgentFeatures
	if reported == nil {
		reported = &apiv1.NodeFeatures{Names: n.Spec.Features}
	}
	if len(features) == 0 {
		features, reported = reported.Names, nil
	}
	spec := withFeatures(n.Spec, features)
	if refusal := bounds.CheckNodeSpec(spec); refusal != nil {
		return refusal
	}
	m.ChangeNode(n, func(n *apiv1.Node) { n.Spec, n.AgentFeatures = spec, reported })
	return nil
}

// keepOperatorFeatures returns the node, and its agent's join with the features that an operator has set. n may be nil.
func (m *Manager) keepOperatorFeatures(n *apiv1.Node, j *logv1.JoinNode) (*apiv1.Node, *logv1.JoinNode) {
	if n.GetAgentFeatures() == nil {
		return n, j
	}
	if !slices.Equal(n.AgentFeatures.Names, j.Spec.Features) {
		n = m.ChangeNode(n, func(n *apiv1.Node) { n.AgentFeatures = &apiv1.NodeFeatures{Names: j.Spec.Features} })
	}
	kept := proto.CloneOf(j)
	kept.Spec.Features = n.Spec.Features
	return n, kept
}
