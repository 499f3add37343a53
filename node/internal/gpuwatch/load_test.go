package gpuwatch

import (
	"testing"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestOnlyTheMemoryOfAJobsOwnGPUsShowsItsWork(t *testing.T) {
	inventory := &nodev1.GpuInventory{Devices: []*nodev1.GpuDevice{{Uuid: "waits", Number: new(uint32(0))}, {Uuid: "computes", Number: new(uint32(1))}}}
	health := &nodev1.GpuHealth{Gpus: []*nodev1.GpuReading{
		{Uuid: "computes", UtilizationPercent: new(uint32(100)), MemoryUtilizationPercent: new(uint32(40))},
		{Uuid: "waits", UtilizationPercent: new(uint32(100)), MemoryUtilizationPercent: new(uint32(0))},
	}}
	for gpus, want := range map[uint64]bool{0b00: false, 0b01: false, 0b10: true, 0b11: true} {
		if got := hasActiveMemory([]uint64{gpus}, inventory, health); got != want {
			t.Errorf("GPUs %02b: %t", gpus, got)
		}
	}
}
