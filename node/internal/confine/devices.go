package confine

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"

	"github.com/muster-hpc/muster/node/gpu"
	"github.com/muster-hpc/muster/node/run/cgroup"
)

// HidesGPUs reports whether a step can open only its own GPUs. GPU libraries then number them from 0. It may load a BPF
// program to find out, so keep the result.
func (n Node) HidesGPUs() bool {
	if n.Cgroups == nil {
		return false
	}
	lacksController := slices.ContainsFunc(n.Cgroups.Missing(), func(name string) bool { return strings.Contains(name, "devices") })
	hasDeviceFiles := slices.ContainsFunc(n.Spec.GetGpus(), func(g *apiv1.Gpu) bool { return len(g.GetDeviceFiles()) > 0 })
	return !lacksController && hasDeviceFiles
}

// deniedDevices returns the devices of the GPUs that a step does not hold, of GPUs that may appear while it runs, and of the GRES
// that its job does not hold. All of the step's GPUs stay open to all of its tasks, which reach each other's memory through them.
func deniedDevices(spec *apiv1.NodeSpec, gpus notation.Mask, gres []*apiv1.GresShare) ([]string, error) {
	denyAbsentGPUs := areMinorsKnown(spec, gpus)
	var denied, allowed []string
	for file, needed := range neededDeviceFiles(spec, gpus, gres) {
		device, err := cgroup.DeviceOf(file)
		switch {
		case errors.Is(err, fs.ErrNotExist): // as of a GPU that fell off the bus; it cannot be opened anyway
			continue
		case err != nil && needed:
			continue
		case err != nil:
			return nil, fmt.Errorf("deny access to the devices of other jobs: %w", err)
		case needed:
			allowed = append(allowed, device.String())
		default:
			denied = append(denied, device.String())
		}
		if !denyAbsentGPUs {
			continue
		}
		for _, minor := range gpu.Kin(file, needed) {
			device.Minor = minor
			denied = append(denied, device.String())
		}
	}
	denied = slices.DeleteFunc(denied, func(device string) bool { return slices.Contains(allowed, device) })
	slices.Sort(denied)
	return slices.Compact(denied), nil
}

// neededDeviceFiles maps each device file of the node to whether the step needs it. Several GPUs may share a file.
func neededDeviceFiles(spec *apiv1.NodeSpec, gpus notation.Mask, gres []*apiv1.GresShare) map[string]bool {
	needed := map[string]bool{}
	for _, g := range spec.GetGpus() {
		for _, file := range g.GetDeviceFiles() {
			needed[file] = needed[file] || gpus.Has(int(g.GetIndex()))
		}
	}
	held := map[string][]int{}
	for _, share := range gres {
		held[share.GetName()] = append(held[share.GetName()], notation.Mask(share.GetMask()).Devices()...)
	}
	firstUnit := map[string]int{} // the units of one name are numbered across its types
	for _, g := range spec.GetGres() {
		name := g.GetName()
		for i, file := range g.GetDeviceFiles() {
			needed[file] = needed[file] || slices.Contains(held[name], firstUnit[name]+i)
		}
		firstUnit[name] += int(g.GetCount())
	}
	return needed
}

// areMinorsKnown reports whether each of the step's GPUs has a numbered device file. Otherwise any minor number may be its own.
func areMinorsKnown(spec *apiv1.NodeSpec, gpus notation.Mask) bool {
	isNumbered := func(file string) bool { return gpu.Kin(file, false) != nil }
	return !slices.ContainsFunc(spec.GetGpus(), func(g *apiv1.Gpu) bool {
		return gpus.Has(int(g.GetIndex())) && !slices.ContainsFunc(g.GetDeviceFiles(), isNumbered)
	})
}
