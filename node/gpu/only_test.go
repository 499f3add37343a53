package gpu

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestAMonitorOfSomeGPUsKnowsNothingOfTheOthers(t *testing.T) {
	for _, only := range [][]string{{"1", "2"}, {"GPU-b", "GPU-c"}} {
		m := Open(Config{Only: only, BootID: "boot", Log: slog.New(slog.DiscardHandler)})
		inventory, health := &nodev1.GpuInventory{PciGpus: new(uint32(3))}, &nodev1.GpuHealth{}
		for i, uuid := range []string{"GPU-a", "GPU-b", "GPU-c"} {
			inventory.Devices = append(inventory.Devices, &nodev1.GpuDevice{Index: uint32(i), Uuid: uuid, Type: "h100", PciAddress: uuid})
			health.Gpus = append(health.Gpus, &nodev1.GpuReading{Index: uint32(i), Uuid: uuid, Lost: i == 0})
		}
		m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Inventory{Inventory: inventory}}, time.Now())
		m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Health{Health: health}}, time.Now())
		m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Xid{Xid: &nodev1.GpuXid{Uuid: "GPU-a", Xid: 79}}}, time.Now())
		known, _ := m.Inventory()
		var offered []string
		for _, entry := range Entries(known) {
			offered = append(offered, entry.Uuid)
		}
		if conditions := Conditions(known, m.Health()); !slices.Equal(offered, []string{"GPU-b", "GPU-c"}) || len(conditions) > 0 {
			t.Errorf("with %v it offers %v, with the conditions %v", only, offered, conditions)
		}
		m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Xid{Xid: &nodev1.GpuXid{Index: 2, Uuid: "GPU-c", Xid: 79}}}, time.Now())
		if len(m.Health()) == 0 {
			t.Errorf("with %v it ignores an error of its own GPU", only)
		}
	}
}

func TestTheSitesTypeReplacesThatOfWholeGPUsOnly(t *testing.T) {
	m := Open(Config{Type: "hopper", BootID: "boot", Log: slog.New(slog.DiscardHandler)})
	inventory := &nodev1.GpuInventory{Devices: []*nodev1.GpuDevice{
		{Index: 0, Uuid: "GPU-a", Type: "h100"},
		{Index: 1, Uuid: "MIG-b", Type: "1g.10gb", Mig: &nodev1.GpuMig{ParentUuid: "GPU-b"}},
	}}
	m.take(&nodev1.GpuEvent{What: &nodev1.GpuEvent_Inventory{Inventory: inventory}}, time.Now())
	known, _ := m.Inventory()
	if devices := known.GetDevices(); len(devices) != 2 || devices[0].Type != "hopper" || devices[1].Type != "1g.10gb" {
		t.Errorf("the devices are %v", devices)
	}
}
