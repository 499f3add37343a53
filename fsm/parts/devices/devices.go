package devices

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// TakeDevices makes an attempt the owner of devices.
func (m *Manager) TakeDevices(number uint32, owner uint64, g *apiv1.NodeGroup) {
	m.ChangeNode(m.State.Node(number), func(n *apiv1.Node) {
		n.Owners = append(slices.Clone(n.Owners), owner)
		slices.Sort(n.Owners)
		if shape.Overlap(n.CpusAllocatedMask, g.CpuMask) {
			n.CpusLentMask = shape.Union(n.CpusLentMask, shape.Common(n.CpusAllocatedMask, g.CpuMask))
		}
		n.CpusAllocatedMask = shape.Union(n.CpusAllocatedMask, g.CpuMask)
		n.GpusAllocatedMask = shape.Union(n.GpusAllocatedMask, g.GpuMask)
		n.CpusAllocated = uint32(shape.Count(n.CpusAllocatedMask))
		n.MemoryAllocatedMb += g.MemoryMb
		n.GresAllocated = shape.GresUnion(n.GresAllocated, g.Gres)
	})
}

// FreeDevices takes the devices of an attempt back on one node.
func (m *Manager) FreeDevices(a *apiv1.Attempt, number uint32) {
	h, _ := records.HeldOn(a, number)
	m.release(number, state.PackAttempt(a.JobId, a.Number), h)
}

// release takes back what an owner holds on a node.
func (m *Manager) release(number uint32, owner uint64, h *records.Held) {
	n := m.State.Node(number)
	if h == nil || !slices.Contains(n.Owners, owner) {
		return
	}
	m.ChangeNode(n, func(n *apiv1.Node) {
		n.Owners = slices.DeleteFunc(slices.Clone(n.Owners), func(o uint64) bool { return o == owner })
		n.CpusAllocatedMask = shape.Without(n.CpusAllocatedMask, h.CPUs)
		if shape.Overlap(n.CpusLentMask, h.CPUs) {
			m.returnCPUs(n)
			m.mayResume = append(append(m.mayResume, owner), n.Owners...)
		}
		n.GpusAllocatedMask = shape.Without(n.GpusAllocatedMask, h.GPUs)
		n.CpusAllocated = uint32(shape.Count(n.CpusAllocatedMask))
		n.MemoryAllocatedMb -= h.MemoryMB
		n.GresAllocated = shape.GresWithout(n.GresAllocated, h.Gres)
		n.LastBusyTime = m.Now()
	})
}
