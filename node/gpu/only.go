package gpu

import (
	"slices"
	"strconv"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// restrictEvent removes what an event says of GPUs that are not named, and reports whether anything is left. known is restricted already.
func restrictEvent(e *nodev1.GpuEvent, names []string, known *nodev1.GpuInventory) bool {
	if inventory := e.GetInventory(); inventory != nil {
		restrictInventory(inventory, names)
	}
	if health := e.GetHealth(); health != nil {
		health.Gpus = slices.DeleteFunc(health.Gpus, func(r *nodev1.GpuReading) bool { return !hasIndex(known, r.Index) })
	}
	return e.GetXid().GetUuid() == "" || hasIndex(known, e.GetXid().Index)
}

// restrictInventory keeps the named devices, the instances of a named GPU, and the GPU of a named instance.
func restrictInventory(inventory *nodev1.GpuInventory, names []string) {
	kept := slices.Clone(names)
	for _, d := range inventory.Devices {
		if d.Mig != nil && slices.Contains(names, d.Uuid) {
			kept = append(kept, d.Mig.ParentUuid)
		}
	}
	inventory.Devices = slices.DeleteFunc(inventory.Devices, func(d *nodev1.GpuDevice) bool {
		return !slices.Contains(kept, d.Uuid) && !slices.Contains(names, strconv.Itoa(int(d.Index)))
	})
	inventory.Pairs = slices.DeleteFunc(inventory.Pairs, func(p *nodev1.GpuPair) bool { return !hasIndex(inventory, p.A) || !hasIndex(inventory, p.B) })
	inventory.PciGpus = nil // The bus has the others too, which would seem lost.
}

func restrictProcesses(answer *nodev1.GpuProcesses, known *nodev1.GpuInventory) {
	answer.Processes = slices.DeleteFunc(answer.Processes, func(p *nodev1.GpuProcess) bool { return !hasIndex(known, p.Index) })
	answer.Unread = slices.DeleteFunc(answer.Unread, func(index uint32) bool { return !hasIndex(known, index) })
}

func hasIndex(inventory *nodev1.GpuInventory, index uint32) bool {
	return slices.ContainsFunc(inventory.GetDevices(), func(d *nodev1.GpuDevice) bool { return d.Index == index })
}
