package nodestatus

import (
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
)

// stopPatience is how long a provider may take to accept a stop before the node needs an operator. The state does not tell a slow
// call from one that fails, and a suspend program may wait for its cloud.
const stopPatience = 2 * time.Minute

// AwaitsStop reports whether a pool's provider has been called to stop a node's machine, and has not succeeded.
func AwaitsStop(node *apiv1.Node) bool {
	power := node.Power
	return power.GetState() == apiv1.PowerState_POWER_STATE_STOPPING && power.IssueTime != nil && power.AcceptTime == nil
}

// At is Of, but a pool's node whose machine cannot be stopped is DOWN, and an idle node shows the reservation that it is in, which
// may be nil.
func At(node *apiv1.Node, isSilent bool, in *apiv1.Reservation, now time.Time) queryv1.NodeStatus {
	if AwaitsStop(node) && now.Sub(node.Power.IssueTime.AsTime()) > stopPatience {
		return queryv1.NodeStatus_NODE_STATUS_DOWN
	}
	switch status := Of(node, isSilent); {
	case status != queryv1.NodeStatus_NODE_STATUS_IDLE || in == nil:
		return status
	case in.Maintenance:
		return queryv1.NodeStatus_NODE_STATUS_MAINTENANCE
	default:
		return queryv1.NodeStatus_NODE_STATUS_RESERVED
	}
}

// DescribeStopFailure is what follows "pool NAME " in the leader's alarm about machines that cannot be stopped.
func DescribeStopFailure(nodes, cause string) string {
	return fmt.Sprintf("cannot stop %s, and keeps trying: %s", nodes, cause)
}

// nextPoolAlarm separates the alarms of pools, which the leader joins into one.
var nextPoolAlarm = lazyregexp.New(`; pool [a-z0-9-]+ `)

// FindStopFailure returns the text of DescribeStopFailure for a pool from the leader's alarms; "" if there is none.
func FindStopFailure(alarms []string, pool string) string {
	const beginning = "cannot stop "
	for _, alarm := range alarms {
		if _, rest, found := strings.Cut(alarm, "pool "+pool+" "+beginning); found {
			return beginning + nextPoolAlarm.Split(rest, 2)[0]
		}
	}
	return ""
}
