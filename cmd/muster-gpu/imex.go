package main

import (
	"cmp"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// imexDevices is the name under which the driver registers its IMEX channels, and that of their directory in /dev.
const imexDevices = "nvidia-caps-imex-channels"

// defaultIMEXChannels is the default of the driver's parameter NVreg_ImexChannelCount.
const defaultIMEXChannels = 2048

// imex describes the driver's IMEX channels. A driver that has none, or has them turned off, registers no such devices.
func (m machine) imex() *nodev1.GpuImex {
	text, err := os.ReadFile(filepath.Join(m.proc, "devices"))
	if err != nil {
		return nil
	}
	characterDevices, _, _ := strings.Cut(string(text), "Block devices:")
	for line := range strings.Lines(characterDevices) {
		number, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		major, err := strconv.ParseUint(number, 10, 32)
		if err != nil || name != imexDevices {
			continue
		}
		channels := cmp.Or(numberIn(filepath.Join(m.proc, "driver/nvidia/params"), "ImexChannelCount:"), new(uint32(defaultIMEXChannels)))
		return &nodev1.GpuImex{Channels: *channels, Major: uint32(major), Directory: filepath.Join("/dev", imexDevices)}
	}
	return nil
}
