package joblog

import (
	"context"
	"errors"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// onlyAt is a node that answers at one address.
type onlyAt string

func (open onlyAt) ReadTaskLog(_ context.Context, address string, _ *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error) {
	if address != string(open) {
		return nil, errors.New(address)
	}
	return &nodev1.ReadTaskLogResponse{}, nil
}

func TestAnUnreachableNodeIsReportedWithItsAgentsAddress(t *testing.T) {
	node := &apiv1.Node{State: apiv1.NodeState_NODE_STATE_UP, Spec: &apiv1.NodeSpec{AgentAddress: "agent", KeeperAddress: "keeper"}}
	if _, err := askNode(t.Context(), onlyAt("keeper"), node, nil); err != nil {
		t.Errorf("the lease keeper is not asked: %v", err)
	}
	if _, err := askNode(t.Context(), onlyAt("nowhere"), node, nil); err == nil || err.Error() != "agent" {
		t.Errorf("got %v, want the agent's error", err)
	}
}
