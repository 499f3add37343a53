package records

import (
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// NsPerMs converts milliseconds to the unit of Nanos.
const NsPerMs = 1_000_000

// IsSameInstance reports whether two instances are the same life of an agent.
func IsSameInstance(a, b *apiv1.Instance) bool {
	return a.GetBootId() == b.GetBootId() && a.GetNonce() == b.GetNonce()
}

// NodeSubject names a node in ErrorDetail.subject.
func NodeSubject(n *apiv1.Node) string { return "node " + n.Spec.Name }

// DescribeCondition names a node condition in a message.
func DescribeCondition(c *apiv1.Condition) string {
	if c.Reason == "" {
		return c.Owner + ": " + c.Code
	}
	return c.Owner + ": " + c.Reason
}

// IsValidCode allows upper snake case.
func IsValidCode(code string) bool {
	if code == "" || len(code) > 64 {
		return false
	}
	return !strings.ContainsFunc(code, func(c rune) bool { return (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '_' })
}

// HadOutageSince reports whether an outage has lasted until after some time.
func HadOutageSince(v *state.View, t *timestamppb.Timestamp) bool {
	return v.Outage() != nil && Later(v.Outage().EndTime, t)
}

// LastSelfFenceNs is the latest deadline that a node can have missed because of an outage.
func LastSelfFenceNs(outage *logv1.Outage, settings *apiv1.Settings) int64 {
	return Nanos(outage.EndTime) + (int64(settings.LeaseMs)+int64(settings.FenceWindowMs))*NsPerMs
}

// IsAboutOutageLoss reports whether the command is about a node that went away while the cluster was down, as all do in a power cut.
func IsAboutOutageLoss(cmd *logv1.Command) bool {
	return cmd.GetJoinNode().GetSilentSinceOutage() || cmd.GetLoseNode().GetSilentSinceOutage() || cmd.GetEndAttempt().GetSilentSinceOutage()
}

// IsByUser reports whether a command comes from a user, and not from a node or a controller.
func IsByUser(cmd *logv1.Command) bool { return cmd.Principal.GetKind() == UserKind }

// NodesAwaitingAdoption returns the nodes that run work from before the last restore which the state lacks.
func NodesAwaitingAdoption(v *state.View) []*apiv1.Node {
	if LastRestore(v) == nil {
		return nil
	}
	var nodes []*apiv1.Node
	for n := range v.AilingNodes() {
		isDeclaredDown := n.State != NodeUp && !n.LostOnSilence
		if adoption.Find(n) != nil && !isDeclaredDown {
			nodes = append(nodes, n)
		}
	}
	return nodes
}
