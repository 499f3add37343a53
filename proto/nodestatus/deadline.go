package nodestatus

import (
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// DescribeDeadline says when the jobs of a drained node are stopped. It is empty if the node has no deadline, or no jobs.
func DescribeDeadline(node *apiv1.Node, formatTime func(time.Time) string) string {
	switch deadline := node.StopDeadline; {
	case deadline == nil || len(node.Owners) == 0:
		return ""
	case deadline.IsEviction:
		return "its jobs are stopped by " + formatTime(deadline.Time.AsTime()) + ", because its machine is taken away"
	default:
		return "its jobs are stopped by " + formatTime(deadline.Time.AsTime()) + ", unless it is resumed or drained again"
	}
}
