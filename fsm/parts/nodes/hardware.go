package nodes

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/inventory"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// refitted takes in that a node has returned with another specification than before. An attempt whose GPU is gone ends. Other devices are declared by
// an operator, and no change of configuration ends work: the node is drained, so that nobody else gets them under their new numbers.
func (m *Manager) refitted(n *apiv1.Node, before *apiv1.NodeSpec) *apiv1.Node {
	for _, share := range n.GresAllocated {
		moved := func(unit int) bool { return gresFile(before, share.Name, unit) != gresFile(n.Spec, share.Name, unit) }
		waitsForOperator := HasLastingDrain(n) && n.DrainCause != records.SiteScriptCause
		if !waitsForOperator && slices.ContainsFunc(notation.Mask(share.Mask).Devices(), moved) {
			n = m.Drain(n, fmt.Sprintf("its %s devices were declared anew while jobs have them; resume it when these have ended, or the agent has its former --gres", share.Name))
		}
	}
	if !slices.ContainsFunc(n.Spec.Gpus, func(g *apiv1.Gpu) bool { return g.Uuid != "" }) {
		return n // Nothing is known of its GPUs, which ends nothing.
	}
	for _, a := range m.LiveAttemptsOn(n.Number) {
		h, index := records.HeldOn(a, n.Number)
		gone := slices.IndexFunc(before.Gpus, func(g *apiv1.Gpu) bool {
			return g.Uuid != "" && notation.Mask(h.GPUs).Has(int(g.Index)) &&
				!slices.ContainsFunc(n.Spec.Gpus, func(now *apiv1.Gpu) bool { return now.Index == g.Index && now.Uuid == g.Uuid })
		})
		if index >= 0 && gone >= 0 {
			g := before.Gpus[gone]
			m.Attempts.FailNode(a, outcome.Ending{Class: records.ClassHardware, FaultNode: n.Number, Message: fmt.Sprintf("node %s: its GPU %d (%s, %s) is gone", n.Spec.Name, g.Index, g.Type, g.Uuid)})
		}
	}
	return m.State.Node(n.Number)
}

// gresFile returns the device file of a unit, as shape.GresUnits numbers them; empty if it has none.
func gresFile(spec *apiv1.NodeSpec, name string, unit int) string {
	for _, g := range spec.Gres {
		if g.Name != name {
			continue
		}
		if unit >= 0 && unit < len(g.DeviceFiles) {
			return g.DeviceFiles[unit]
		}
		unit -= int(g.Count)
	}
	return ""
}

// compareHardware records that a node has less hardware than before its last change, or that the hardware is back. The caller has
// stored that change at this revision, and judges the node afterwards.
func (m *Manager) compareHardware(before, n *apiv1.Node) *apiv1.Node {
	if m.State.Level() < level.HardwareShortfalls {
		return n
	}
	expected := n.Shortfall.GetExpected()
	if expected == nil {
		expected = inventory.Of(before)
	}
	var shortfall *apiv1.HardwareShortfall
	if description, short := inventory.Shortfall(expected, inventory.Of(n)); short {
		shortfall = &apiv1.HardwareShortfall{Expected: expected, Message: description}
	}
	if proto.Equal(shortfall, n.Shortfall) {
		return n
	}
	// The revision stays: whether it changed would depend on the wording of the stored message.
	next := state.CopyNode(n)
	next.Shortfall = shortfall
	m.PutNode(next)
	return next
}

func shortfallReason(n *apiv1.Node) string {
	return fmt.Sprintf("less hardware: %s; repair it, or run `muster nodes accept %s`", n.Shortfall.Message, n.Spec.Name)
}

// acceptHardware makes what a node has the hardware that is expected of it. An operator's drain stays.
func (m *Manager) acceptHardware(n *apiv1.Node) *apiv1.ErrorDetail {
	if n.Shortfall == nil {
		return m.acceptDownLinks(n)
	}
	m.State.Touch(n.Number)
	m.judge(m.ChangeNode(n, func(n *apiv1.Node) {
		n.Shortfall = nil
		if spec := inventory.WithoutMissingGPUs(n); spec != nil {
			// At a resume the agent forgets missing GPUs. It stops reporting them before it joins with its new specification.
			n.Spec = spec
			n.Resumes++
		}
	}))
	return nil
}
