package gpuuse

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// agentsByAddress has four GPUs on each node, of which GPU i is 10·i percent busy. n2 hangs and n3 is an old release.
type agentsByAddress struct{}

func (agentsByAddress) ReadGpuLoad(ctx context.Context, address string) (*nodev1.ReadGpuLoadResponse, error) {
	if address == "n2" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	answer := &nodev1.ReadGpuLoadResponse{}
	for number := range uint32(4) {
		answer.Gpus = append(answer.Gpus, &nodev1.GpuLoad{Number: number, UtilizationPercent: proto.Uint32(10 * number)})
	}
	return answer, nil
}

func findNode(number uint32) *apiv1.Node {
	name := fmt.Sprint("n", number)
	return &apiv1.Node{State: apiv1.NodeState_NODE_STATE_UP, Spec: &apiv1.NodeSpec{Name: name, AgentAddress: name}}
}

func placementOn(nodes ...uint32) *apiv1.Placement {
	return &apiv1.Placement{Groups: []*apiv1.NodeGroup{{Nodes: []uint32{999}}, {Nodes: nodes, GpuMask: notation.MaskOf(1, 3)}}}
}

func TestOnlyTheAttemptsOwnGPUsAreReported(t *testing.T) {
	answer := Read(t.Context(), agentsByAddress{}, findNode, placementOn(1), 0)
	if len(answer.Nodes) != 1 || len(answer.Nodes[0].Gpus) != 2 {
		t.Fatalf("got %v, want GPUs 1 and 3 of n1", answer)
	}
	if gpu := answer.Nodes[0].Gpus[1]; gpu.Number != 3 || gpu.GetUtilizationPercent() != 30 {
		t.Errorf("the second GPU is %v", gpu)
	}
}

func TestANodeWithoutAnAnswerDoesNotFailTheOthers(t *testing.T) {
	nodes := Read(t.Context(), agentsByAddress{}, findNode, placementOn(1, 2, 3), 0).Nodes
	if nodes[0].Error != "" || !strings.Contains(nodes[1].Error, "does not answer") || nodes[2].Error != "" {
		t.Errorf("got %v", nodes)
	}
	if gpus := nodes[1].Gpus; len(gpus) != 2 || gpus[0].UtilizationPercent != nil {
		t.Errorf("the silent node has %v, want its two GPUs without samples", gpus)
	}
}

func TestPagesCoverEveryNodeOnce(t *testing.T) {
	var numbers []uint32
	for number := range uint32(70) {
		numbers = append(numbers, 10+number)
	}
	seen := 0
	for offset := uint32(0); ; {
		answer := Read(t.Context(), agentsByAddress{}, findNode, placementOn(numbers...), offset)
		for _, node := range answer.Nodes {
			if want := fmt.Sprint("n", numbers[seen]); node.Node != want || len(answer.Nodes) > pageNodes {
				t.Fatalf("got %s in a page of %d, want %s", node.Node, len(answer.Nodes), want)
			}
			seen++
		}
		if offset = answer.NextOffset; offset == 0 {
			break
		}
	}
	if beyond := Read(t.Context(), agentsByAddress{}, findNode, placementOn(numbers...), 500); seen != 70 || len(beyond.Nodes) != 0 {
		t.Errorf("saw %d of 70 nodes, and %d beyond the end", seen, len(beyond.Nodes))
	}
}
