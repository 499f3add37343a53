package nodes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// maxWitnesses bounds a witness set, and with it the node's record. The leader assigns seven.
	maxWitnesses = 16
	// maxWokenForWitnesses is the largest cluster whose agents are woken for new witnesses. Others get them with the next renewal.
	maxWokenForWitnesses = 256
)

// AssignWitnesses keeps Node.witness_sets a superset of what each node may be using: a set is added before the node hears of it, and
// dropped only when the node has confirmed its successor.
func (m *Manager) AssignWitnesses(c *logv1.AssignWitnesses) *logv1.Result {
	result := &logv1.Result{}
	for _, change := range c.Changes {
		n := m.State.Node(change.Node)
		if n == nil {
			result.Refusals = append(result.Refusals,
				txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", change.Node), "there is no node with the number %d", change.Node))
			continue
		}
		sets, refusal := changedWitnessSets(m.View(), n, change, m.Revision)
		if refusal != nil {
			result.Refusals = append(result.Refusals, refusal)
			continue
		}
		m.ChangeNode(n, func(n *apiv1.Node) { n.WitnessSets = sets })
		if change.Add != nil && m.State.PoweredNodeCount() <= maxWokenForWitnesses {
			m.State.Touch(n.Number)
		}
	}
	return result
}

func changedWitnessSets(v *state.View, n *apiv1.Node, change *logv1.WitnessChange, version *apiv1.Revision) ([]*apiv1.WitnessSet, *apiv1.ErrorDetail) {
	sets := n.WitnessSets
	if len(sets) == 0 {
		sets = []*apiv1.WitnessSet{{PollsPeers: true}}
	}
	oldest, newest := sets[0], sets[len(sets)-1]
	if change.Confirmed != nil && records.CompareRevisions(change.Confirmed, newest.Version) == 0 {
		sets, oldest = []*apiv1.WitnessSet{newest}, newest
	}
	if change.Add == nil {
		return sets, nil
	}
	subject := "node " + n.Spec.Name
	// A restore may have lost later sets. Those of an earlier incarnation therefore prove nothing, and one of them stands for all.
	isStale := newest.Version.GetIncarnation() < v.Incarnation()
	if len(sets) > 1 && !isStale {
		return nil, txn.Refuse("WITNESSES_UNCONFIRMED", subject, "node %s has not confirmed its last witnesses yet", n.Spec.Name)
	}
	if isStale && oldest.PollsPeers {
		oldest = newest
	}
	if !isValidWitnessSet(v, n, change.Add) {
		return nil, txn.Refuse("WITNESSES_INVALID", subject, "the witnesses of node %s must be up to %d other nodes, with a quorum and an extension",
			n.Spec.Name, maxWitnesses)
	}
	added := &apiv1.WitnessSet{
		Version: version, Nodes: change.Add.Nodes, Quorum: change.Add.Quorum, ExtensionMs: change.Add.ExtensionMs, PollsPeers: change.Add.PollsPeers,
	}
	for _, number := range added.Nodes {
		added.Epochs = append(added.Epochs, v.Node(number).Epoch)
	}
	return []*apiv1.WitnessSet{oldest, added}, nil
}

func isValidWitnessSet(v *state.View, n *apiv1.Node, set *apiv1.WitnessSet) bool {
	if set.PollsPeers {
		return len(set.Nodes) == 0
	}
	if len(set.Nodes) > maxWitnesses || set.Quorum == 0 || int(set.Quorum) > len(set.Nodes) || set.ExtensionMs == 0 {
		return false
	}
	for i, number := range set.Nodes {
		if number == n.Number || v.Node(number) == nil || slices.Contains(set.Nodes[:i], number) {
			return false
		}
	}
	return true
}
