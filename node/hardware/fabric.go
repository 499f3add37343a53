package hardware

import (
	"fmt"
	"path/filepath"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/run/private"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// DescribeFabric fills in the NVLink domain and the IMEX channels of a node's specification. Jobs get channels only if useIMEX is set
// and this process can make their device files; otherwise a limitation says why not.
func DescribeFabric(spec *apiv1.NodeSpec, inv *nodev1.GpuInventory, useIMEX bool) {
	spec.NvlinkDomain = gpu.NVLinkDomain(inv)
	imex := inv.GetImex()
	if imex.GetChannels() == 0 {
		return
	}
	spec.ImexChannels = new(uint32(0))
	const limitation = "jobs get no IMEX channel of their own: "
	if !useIMEX {
		spec.Limitations = append(spec.Limitations, limitation+"the agent runs with --no-imex")
		return
	}
	if err := channelDevice(imex, 0).Try(); err != nil {
		spec.Limitations = append(spec.Limitations, limitation+"the agent must run as root ("+err.Error()+")")
		return
	}
	spec.ImexChannels = new(imex.GetChannels())
}

func channelDevice(imex *nodev1.GpuImex, channel uint32) private.Device {
	return private.Device{Path: filepath.Join(imex.GetDirectory(), fmt.Sprintf("channel%d", channel)), Major: imex.GetMajor(), Minor: channel}
}

// IMEXDevice returns the IMEX channel for the steps of an attempt; nil if it has none, or no GPU on this node. Errors are the node's fault.
func IMEXDevice(inventory *nodev1.GpuInventory, order *nodev1.DesiredAttempt) (*supervisorv1.PrivateDevice, error) {
	channel := order.GetImexChannel()
	if channel == 0 || notation.Mask(order.GetGpuMask()).Count() == 0 {
		return nil, nil
	}
	imex := inventory.GetImex()
	if channel >= imex.GetChannels() {
		return nil, fmt.Errorf("the job has IMEX channel %d, and the node's driver offers %d channels", channel, imex.GetChannels())
	}
	d := channelDevice(imex, channel)
	return &supervisorv1.PrivateDevice{Path: d.Path, Major: d.Major, Minor: d.Minor}, nil
}
