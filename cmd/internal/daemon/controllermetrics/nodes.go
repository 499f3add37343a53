package controllermetrics

import (
	"math/bits"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxGPUTypes bounds a label whose values come from the agents. A site with MIG has about a dozen.
	maxGPUTypes = 32
	// otherLabel stands for the values beyond a label's bound.
	otherLabel = "other"
	// unusedGPUNumber is the type that an agent reports for a number without a device.
	unusedGPUNumber = "none"
)

var (
	nodesByState   = metrics.Family{Name: "muster_nodes", Help: "Nodes by state."}
	cpusByState    = metrics.Family{Name: "muster_cpus", Help: "CPUs by state."}
	gpusByState    = metrics.Family{Name: "muster_gpus", Help: "GPUs by type and state."}
	partitionNodes = metrics.Family{Name: "muster_partition_nodes", Help: "Nodes of a partition by state."}
	partitionGPUs  = metrics.Family{Name: "muster_partition_gpus", Help: "GPUs of a partition by state."}
)

type nodeState uint8

const (
	nodeIdle nodeState = iota
	nodeMixed
	nodeAllocated
	nodeDraining
	nodeDrained
	nodeUntested
	nodeSuspect
	nodeDown
	// nodePoweredDown includes the nodes that are starting or stopping.
	nodePoweredDown
	nodeStates
)

var nodeStateNames = [nodeStates]string{"idle", "mixed", "allocated", "draining", "drained", "untested", "suspect", "down", "powered_down"}

type deviceState uint8

const (
	deviceIdle deviceState = iota
	deviceAllocated
	// deviceUnavailable is a free device on a node that takes no work.
	deviceUnavailable
	// deviceFailed is a free device that a check has found unusable.
	deviceFailed
	devicePoweredDown
	deviceStates
)

var deviceStateNames = [deviceStates]string{"idle", "allocated", "unavailable", "failed", "powered_down"}

type deviceCounts [deviceStates]int

// nodeSummary is what one node adds to each of its partitions.
type nodeSummary struct {
	exists bool
	state  nodeState
	gpus   deviceCounts
}

func stateOf(node *apiv1.Node) nodeState {
	isBusy := len(node.Owners) > 0 || node.CpusAllocated > 0
	switch {
	case pools.IsOff(node):
		return nodePoweredDown
	case node.State != apiv1.NodeState_NODE_STATE_UP:
		return nodeDown
	case node.Suspect:
		return nodeSuspect
	case node.Drain && isBusy:
		return nodeDraining
	case node.Drain:
		return nodeDrained
	case node.Untested:
		return nodeUntested
	case !isBusy:
		return nodeIdle
	case node.CpusAllocated < node.Spec.GetCpus():
		return nodeMixed
	}
	return nodeAllocated
}

// freeDeviceState returns the state of a node's devices that are neither allocated nor failed.
func (s nodeState) freeDeviceState() deviceState {
	if s == nodeIdle || s == nodeMixed || s == nodeAllocated {
		return deviceIdle
	}
	if s == nodePoweredDown {
		return devicePoweredDown
	}
	return deviceUnavailable
}

func collectNodes(batch *metrics.Batch, view *fsm.View) {
	var nodes [nodeStates]int
	var cpus deviceCounts
	gpus := gpuCounts{}
	summaries := make([]nodeSummary, view.NextNodeNumber())
	for node := range view.Nodes() {
		state := stateOf(node)
		nodes[state]++
		countCPUs(&cpus, node, state)
		summaries[node.Number] = nodeSummary{exists: true, state: state, gpus: gpus.add(node, state)}
	}
	reportByState(batch, nodesByState, nodeStateNames[:], nodes[:])
	reportByState(batch, cpusByState, deviceStateNames[:], cpus[:])
	for gpuType, counts := range gpus {
		reportByState(batch, gpusByState, deviceStateNames[:], counts[:], attribute.String("type", gpuType))
	}
	for _, partition := range view.Configuration().GetPartitions() {
		collectPartitionNodes(batch, view, partition.Name, summaries)
	}
}

func collectPartitionNodes(batch *metrics.Batch, view *fsm.View, partition string, summaries []nodeSummary) {
	var nodes [nodeStates]int
	var gpus deviceCounts
	for number := range view.PartitionNodes(partition).All() {
		summary := &summaries[number]
		if !summary.exists {
			continue
		}
		nodes[summary.state]++
		for state, count := range summary.gpus {
			gpus[state] += count
		}
	}
	label := attribute.String("partition", partition)
	reportByState(batch, partitionNodes, nodeStateNames[:], nodes[:], label)
	reportByState(batch, partitionGPUs, deviceStateNames[:], gpus[:], label)
}

func reportByState(batch *metrics.Batch, family metrics.Family, names []string, counts []int, labels ...attribute.KeyValue) {
	for state, name := range names {
		batch.Gauge(family, float64(counts[state]), append([]attribute.KeyValue{attribute.String("state", name)}, labels...)...)
	}
}

func countCPUs(counts *deviceCounts, node *apiv1.Node, state nodeState) {
	failed := 0
	for i, word := range node.CpusUnusableMask {
		failed += bits.OnesCount64(word &^ wordAt(node.CpusAllocatedMask, i))
	}
	allocated := int(node.CpusAllocated)
	counts[deviceAllocated] += allocated
	counts[deviceFailed] += failed
	counts[state.freeDeviceState()] += max(0, int(node.Spec.GetCpus())-allocated-failed)
}

// gpuCounts counts GPUs by type.
type gpuCounts map[string]*deviceCounts

// add counts a node's GPUs, and returns their counts over all types.
func (c gpuCounts) add(node *apiv1.Node, nodeIs nodeState) (own deviceCounts) {
	for number, gpu := range node.Spec.GetGpus() {
		if gpu.Type == unusedGPUNumber {
			continue
		}
		state := nodeIs.freeDeviceState()
		switch {
		case notation.Mask(node.GpusAllocatedMask).Has(number):
			state = deviceAllocated
		case notation.Mask(node.GpusUnusableMask).Has(number):
			state = deviceFailed
		}
		own[state]++
		c.ofType(gpu.Type)[state]++
	}
	return own
}

func (c gpuCounts) ofType(gpuType string) *deviceCounts {
	if counts := c[gpuType]; counts != nil {
		return counts
	}
	if len(c) >= maxGPUTypes {
		gpuType = otherLabel
	}
	if c[gpuType] == nil {
		c[gpuType] = &deviceCounts{}
	}
	return c[gpuType]
}

func wordAt(mask []uint64, i int) uint64 {
	if i >= len(mask) {
		return 0
	}
	return mask[i]
}
