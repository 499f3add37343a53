package gpuuse

import (
	"context"
	"sync"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// pageNodes bounds the agents that one call asks.
	pageNodes = 32
	// agentTimeout is short because a console page waits for the answer. Agents answer from memory.
	agentTimeout = 500 * time.Millisecond
)

// Agents reaches the agents. *client.Peers is one.
type Agents interface {
	ReadGpuLoad(ctx context.Context, address string) (*nodev1.ReadGpuLoadResponse, error)
}

// allocation is an attempt's GPUs on one node.
type allocation struct {
	node uint32
	gpus notation.Mask
}

// Read returns one page of a placement's GPU nodes. findNode returns nil for a node that was removed.
func Read(ctx context.Context, agents Agents, findNode func(uint32) *apiv1.Node, placement *apiv1.Placement, offset uint32) *queryv1.GetJobGpuUseResponse {
	allocations := allocationsOf(placement)
	first := min(int(offset), len(allocations))
	end := min(first+pageNodes, len(allocations))
	response := &queryv1.GetJobGpuUseResponse{TotalNodes: uint32(len(allocations)), Nodes: make([]*queryv1.NodeGpuUse, end-first)}
	if end < len(allocations) {
		response.NextOffset = uint32(end)
	}
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	var calls sync.WaitGroup
	for i, allocated := range allocations[first:end] {
		node := findNode(allocated.node)
		calls.Go(func() { response.Nodes[i] = readNode(ctx, agents, node, allocated.gpus) })
	}
	calls.Wait()
	return response
}

func allocationsOf(placement *apiv1.Placement) []allocation {
	var allocations []allocation
	for _, group := range placement.GetGroups() {
		gpus := notation.Mask(group.GpuMask)
		if gpus.Count() == 0 {
			continue
		}
		for _, node := range group.Nodes {
			allocations = append(allocations, allocation{node: node, gpus: gpus})
		}
	}
	return allocations
}

func readNode(ctx context.Context, agents Agents, node *apiv1.Node, gpus notation.Mask) *queryv1.NodeGpuUse {
	loads, failure := askAgent(ctx, agents, node)
	use := &queryv1.NodeGpuUse{Node: node.GetSpec().GetName(), Error: failure}
	devices := node.GetSpec().GetGpus()
	for _, number := range gpus.Devices() {
		gpu := &queryv1.GpuUse{Number: uint32(number)}
		if number < len(devices) {
			gpu.Type = devices[number].Type
		}
		if load := loads[gpu.Number]; load != nil {
			gpu.UtilizationPercent, gpu.PowerMw, gpu.TemperatureC = load.UtilizationPercent, load.PowerMw, load.TemperatureC
			gpu.MemoryUsedMb, gpu.MemoryTotalMb = load.MemoryUsedMb, load.MemoryTotalMb
			gpu.MemoryUtilizationPercent = load.MemoryUtilizationPercent
		}
		use.Gpus = append(use.Gpus, gpu)
	}
	return use
}

// askAgent returns a node's samples by GPU number, or why there are none.
func askAgent(ctx context.Context, agents Agents, node *apiv1.Node) (loads map[uint32]*nodev1.GpuLoad, failure string) {
	if node.GetState() != apiv1.NodeState_NODE_STATE_UP {
		return nil, "the node is down"
	}
	answer, err := agents.ReadGpuLoad(ctx, node.Spec.GetAgentAddress())
	if err != nil {
		return nil, "the node's agent does not answer"
	}
	loads = map[uint32]*nodev1.GpuLoad{}
	for _, load := range answer.Gpus {
		loads[load.Number] = load
	}
	return loads, ""
}
