package mirror

import (
	"strings"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/outage"
	"github.com/muster-hpc/muster/proto/wiring"
	"github.com/muster-hpc/muster/sched"
)

// untested is why a node gets no new work after a failure was charged to it.
const untested = "a job failure was attributed to it, and its health checks have not passed since"

// followNode takes in a node; true if the partitions must be looked at again.
func (m *Mirror) followNode(v *fsm.View, number uint32) bool {
	id := sched.NodeID(number)
	n := v.RegisteredNode(number)
	m.outages.noteNode(number, n)
	hasShownError := m.nodeErrors.noteNode(number, n, max(m.suspects.now, Time(v.Now())))
	if n == nil {
		m.view.RemoveNode(id)
		_, known := m.members[id]
		delete(m.members, id)
		delete(m.hardware, id)
		return known
	}
	s := n.Spec
	h := m.hardware[id]
	if h.spec != s {
		h = hardwareOf(s)
		m.hardware[id] = h
	}
	node := idleNode(v, id, h)
	node.Epoch, node.Reason, node.Suspect = n.Epoch, n.Reason, n.Suspect
	if !m.isIdle {
		node.UsedCPUs, node.UsedGPUs, node.UsedGres = n.CpusAllocatedMask, n.GpusAllocatedMask, shares(n.GresAllocated)
		node.UsedMemoryMB, node.LentCPUs, node.Owners = n.MemoryAllocatedMb, n.CpusLentMask, len(n.Owners)
	}
	node.UnusableCPUs, node.UnusableGPUs = n.CpusUnusableMask, n.GpusUnusableMask
	ailments(n, &node)
	node.Degraded = node.Degraded || n.LaunchFailures > 0 || hasShownError // Else a job spends all its tries on the node that stays free.
	switch {
	case n.State != apiv1.NodeState_NODE_STATE_UP:
		node.State = sched.NodeDown
	case n.Drain:
		node.State = sched.NodeDrained
	case outage.AgentAway(n):
		node.State, node.Reason, node.AgentAway = sched.NodeDrained, outage.Find(n).GetReason(), true
	case n.Untested:
		node.State, node.Reason, node.Untested = sched.NodeDrained, untested, true
	}
	if n.Power != nil {
		translatePower(n, &node)
	}
	m.view.SetNode(node)
	old, known := m.members[id]
	m.members[id] = s.Name
	return !known || old != s.Name
}

// IdleNode translates a node as if it were up, healthy and empty.
func IdleNode(v *fsm.View, id sched.NodeID, spec *apiv1.NodeSpec) sched.Node {
	return idleNode(v, id, hardwareOf(spec))
}

func idleNode(v *fsm.View, id sched.NodeID, h hardware) sched.Node {
	s := h.spec
	place := v.Place(s)
	return sched.Node{
		ID: id, Name: s.Name, CPUs: s.Cpus, Cores: shape.CoresOf(s), Sockets: s.Sockets, MemoryMB: s.MemoryMb,
		GPUs: h.gpus, Wiring: h.wiring, NearCPUs: h.near, Gres: h.gres,
		Block: place.Block, Switches: place.Switches, Features: plannedFeatures(s), Profile: strings.Join(s.Profile, ", "),
		TmpDiskMB: s.TmpDiskMb,
	}
}

func (m *Mirror) followPartitions(v *fsm.View) {
	var all []sched.Partition
	for _, p := range v.Configuration().GetPartitions() {
		all = append(all, Partition(v, p))
	}
	m.view.SetPartitions(all)
	m.configured = v.ConfigurationRevision()
	m.withImages = partitionsWithImages(v)
}

// Partition translates a partition with its registered nodes.
func Partition(v *fsm.View, p *apiv1.Partition) sched.Partition {
	part := sched.Partition{
		Name: p.Name, Tier: p.PriorityTier, Down: p.Down, Exclusive: p.Exclusive, MaxNodes: p.MaxNodes, MaxTimeS: p.MaxTimeS,
		DefaultMemoryPerCPUMB: p.DefaultMemoryPerCpuMb, MaxCPUsPerNode: p.MaxCpusPerNode, MaxCPUsPerSocket: p.MaxCpusPerSocket,
		Network: v.NetworkRules(),
	}
	for number := range v.PartitionNodes(p.Name).All() {
		part.Nodes = append(part.Nodes, sched.NodeID(number))
	}
	return part
}

// noDevice is the type of the entry of a number that no device has any more.
const noDevice = "none"

// hardware is what a node's specification says of its devices, for the planner. Specifications are immutable: who has the same has the same.
type hardware struct {
	spec   *apiv1.NodeSpec
	gpus   []string
	wiring wiring.Topology
	near   []sched.Mask
	gres   []sched.Gres
}

func hardwareOf(s *apiv1.NodeSpec) hardware {
	h := hardware{spec: s}
	wired := false
	for _, g := range s.Gpus {
		for int(g.Index) >= len(h.gpus) {
			h.gpus = append(h.gpus, "")
			h.wiring = append(h.wiring, wiring.Device{NUMA: wiring.Unknown, Board: wiring.Unknown})
			h.near = append(h.near, nil)
		}
		switch g.Type {
		case noDevice:
		case "":
			h.gpus[g.Index] = "gpu"
		default:
			h.gpus[g.Index] = g.Type
		}
		// A declared GPU has no id, and nothing is known of its place.
		if g.Uuid == "" {
			continue
		}
		wired = true
		d := &h.wiring[g.Index]
		d.NUMA = int(g.Numa)
		if g.MigParent != nil {
			d.Board = int(*g.MigParent)
		}
		for _, n := range g.Nvlinks {
			d.Links = append(d.Links, int(n))
		}
		h.near[g.Index] = g.CpuMask
	}
	if !wired {
		h.wiring, h.near = nil, nil
	}
	for _, g := range s.Gres {
		h.gres = append(h.gres, sched.Gres{Name: g.Name, Type: g.Type, Count: g.Count})
	}
	return h
}

// ailments takes in what a node's conditions mean for choices: what of it is not usable is known from its masks.
func ailments(n *apiv1.Node, to *sched.Node) {
	for _, c := range n.Conditions {
		whole := sched.Mask(c.GpuMask).Count() == 0 && sched.Mask(c.CpuMask).Count() == 0
		switch c.Severity {
		case apiv1.ConditionSeverity_CONDITION_SEVERITY_DEGRADED:
			to.Degraded = to.Degraded || len(c.GpuMask) == 0
			to.DegradedGPUs = shape.Union(to.DegradedGPUs, c.GpuMask)
		case apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED:
			if whole { // It is drained, or would be if not too many were: then others are preferred.
				to.Degraded = true
			} else if to.Faults == "" {
				to.Faults = c.Owner + ": " + c.Reason
			}
		case apiv1.ConditionSeverity_CONDITION_SEVERITY_INFO, apiv1.ConditionSeverity_CONDITION_SEVERITY_UNSPECIFIED:
		}
	}
}

func shares(list []*apiv1.GresShare) []sched.GresShare {
	var out []sched.GresShare
	for _, s := range list {
		out = append(out, sched.GresShare{Name: s.Name, Units: s.Mask})
	}
	return out
}
