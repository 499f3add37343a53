package server

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/outage"
)

// silentReason is shown for a node that is up but silent. Without a lease keeper the controllers cannot tell the two causes apart.
const silentReason = "agent or node is down: not responding"

// explainAbsentAgents gives a reason to the listed nodes that take no work because their agents are away and that have no other reason, so
// that `sinfo -R` and clients of every version show it. The state is not changed.
func explainAbsentAgents(response *apiv1.ListNodesResponse, now time.Time) {
	silentFor := make(map[uint32]time.Duration, len(response.Silent))
	for _, silent := range response.Silent {
		silentFor[silent.GetNode()] = time.Duration(silent.GetSilentMs()) * time.Millisecond
	}
	for i, node := range response.Nodes {
		silence, silent := silentFor[node.GetNumber()]
		away := outage.Find(node)
		if node.GetReason() != "" || (away == nil && !silent) {
			continue
		}
		explained := proto.CloneOf(node)
		explained.Reason, explained.ReasonBy, explained.ReasonTime = away.GetReason(), "muster", away.GetSince()
		if silent {
			explained.Reason, explained.ReasonTime = silentReason, timestamppb.New(now.Add(-silence))
		}
		response.Nodes[i] = explained
	}
}
