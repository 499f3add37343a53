package contact

import (
	"context"
	"fmt"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// sync makes one call. The response has the steps' tasks_per_node, whether or not they came folded.
func (c *Client) sync(ctx context.Context, route Route, address string, request *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	request.TakesFoldedCounts = true
	response, err := route.Sync(ctx, address, request)
	if err != nil {
		return nil, err
	}
	for _, order := range response.GetDesired() {
		for _, step := range order.Steps {
			if step.FoldedTasksPerNode == "" {
				continue
			}
			if step.TasksPerNode, err = notation.ExpandCounts(step.FoldedTasksPerNode); err != nil {
				return nil, fmt.Errorf("read the order for job %d: %w", order.Job.GetId(), err)
			}
			step.FoldedTasksPerNode = ""
		}
	}
	return response, nil
}
