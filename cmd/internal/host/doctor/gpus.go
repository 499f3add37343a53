package doctor

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// gpuTimeout allows for a driver that initialises eight GPUs without persistence mode.
const gpuTimeout = 30 * time.Second

// checkGPUs asks the program that the agent uses, so that a driver that hangs cannot hang this process.
func checkGPUs(ctx context.Context, c *check, program string) string {
	ctx, cancel := context.WithTimeout(ctx, gpuTimeout)
	defer cancel()
	process := exec.CommandContext(ctx, program, "inventory")
	process.WaitDelay = time.Second
	output, err := process.Output()
	inventory := &nodev1.GpuInventory{}
	if err == nil {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(output, inventory)
	}
	switch {
	case ctx.Err() != nil:
		c.fail(fmt.Sprintf("the GPU driver did not answer within %v", gpuTimeout), "see `dmesg` for Xid errors; drain and reboot the node")
	case err != nil:
		c.warn(fmt.Sprintf("GPUs cannot be detected: %v", err), "install muster-gpu beside muster-agent")
	default:
		return checkInventory(c, inventory)
	}
	return ""
}

func checkInventory(c *check, inventory *nodev1.GpuInventory) string {
	onBus, seen := int(inventory.GetPciGpus()), 0
	for _, device := range inventory.Devices {
		if device.Mig == nil {
			seen++
		}
	}
	switch {
	case seen == 0 && onBus == 0:
		return "no NVIDIA GPU found"
	case inventory.Unknown != nil:
		c.fail(fmt.Sprintf("the PCI bus has %d NVIDIA GPUs, but the driver cannot be asked", onBus),
			strings.TrimPrefix(inventory.Unknown.Sentence, "unknown: "))
	case seen < onBus:
		c.fail(fmt.Sprintf("the PCI bus has %d NVIDIA GPUs, but the driver sees %d", onBus, seen),
			"see `dmesg` and `nvidia-smi`; reset the GPU or reboot the node")
	}
	return fmt.Sprintf("%d GPUs, driver %s, CUDA %s", seen, inventory.DriverVersion, inventory.CudaVersion)
}
