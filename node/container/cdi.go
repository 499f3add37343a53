package container

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"
	cdispec "tags.cncf.io/container-device-interface/specs-go"

	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/ops/host/fspath"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// The variables by which images and users choose devices, as for enroot's hooks.
const (
	gpuVariable        = "NVIDIA_VISIBLE_DEVICES"
	infiniBandVariable = "MELLANOX_VISIBLE_DEVICES"
)

// deviceEdits is what CDI specifications add to a container.
type deviceEdits struct {
	env    []string
	mounts []specs.Mount
	nodes  []*cdispec.DeviceNode
	hooks  *specs.Hooks
}

// deviceSelection collects devices, and the specifications whose common edits (the driver's libraries) are wanted.
type deviceSelection struct {
	cache   *cdi.Cache
	dirs    []string
	specs   []*cdi.Spec
	devices []*cdi.Device
}

// selectDevices returns the edits for the step's GPUs and InfiniBand adapters. env is the environment in the container.
func (s *session) selectDevices(env *taskenv.Variables) (*deviceEdits, error) {
	gpus, adapters := env.Get(gpuVariable), env.Get(infiniBandVariable)
	if !env.Has(gpuVariable) && len(s.plan.GetGpus()) > 0 {
		gpus = "all"
	}
	wantsGPUs := gpus != "" && gpus != "void" && !hasAMDGPUs()
	wantsAdapters := adapters != "" && adapters != "void" && adapters != "none"
	if !wantsGPUs && !wantsAdapters {
		return new(deviceEdits), nil
	}
	selection := &deviceSelection{dirs: s.plan.GetCdiDirs()}
	if len(selection.dirs) == 0 {
		selection.dirs = cdi.DefaultSpecDirs
	}
	var err error
	if selection.cache, err = cdi.NewCache(cdi.WithSpecDirs(selection.dirs...), cdi.WithAutoRefresh(false)); err != nil {
		return nil, fmt.Errorf("reading the CDI specifications: %w", err)
	}
	if wantsGPUs {
		if err := s.selectGPUs(selection, gpus); err != nil {
			return nil, err
		}
	}
	if wantsAdapters {
		if err := s.selectAdapters(selection, adapters); err != nil {
			return nil, err
		}
	}
	return selection.edits()
}

// hasAMDGPUs reports whether the node's GPUs are AMD's. They need no CDI: the image has ROCm's libraries, and /dev is the node's.
func hasAMDGPUs() bool { return fspath.Exists("/dev/kfd") && !fspath.Exists("/dev/nvidiactl") }

func (s *session) selectGPUs(selection *deviceSelection, visible string) error {
	gpus := visibleGPUs(s.plan.GetGpus(), visible)
	available := selection.devicesOfClass("gpu")
	if len(available) == 0 {
		if len(gpus) > 0 {
			s.warnf("the container gets no GPU driver: the node has no CDI specification of GPUs %s; "+
				"an administrator can create one with `nvidia-ctk cdi generate`", selection.describeSources())
		}
		return nil
	}
	if len(gpus) == 0 {
		for _, device := range available {
			selection.addSpec(device.GetSpec())
		}
	}
	for _, gpu := range gpus {
		// The UUID comes first: the numbers of a specification shift when a GPU fails.
		if !selection.addDevice(available, gpu.GetUuid()) && !selection.addNumberedGPU(available, gpu) {
			return fmt.Errorf("GPU %d (%s) is not in the node's CDI specifications %s; an administrator must generate them again",
				gpu.GetIndex(), gpu.GetUuid(), selection.describeSources())
		}
	}
	return nil
}

// addNumberedGPU selects a GPU by its number, unless the specifications name GPUs by UUID and so do not have this one.
func (d *deviceSelection) addNumberedGPU(available []*cdi.Device, gpu *supervisorv1.ContainerGpu) bool {
	hasUUIDs := slices.ContainsFunc(available, func(device *cdi.Device) bool { return strings.HasPrefix(device.Name, "GPU-") })
	if hasUUIDs && gpu.GetUuid() != "" {
		return false
	}
	return d.addDevice(available, strconv.Itoa(int(gpu.GetIndex())))
}

// visibleGPUs returns the GPUs of a step that NVIDIA_VISIBLE_DEVICES selects. Its numbers count the step's GPUs from 0.
func visibleGPUs(allocated []*supervisorv1.ContainerGpu, visible string) []*supervisorv1.ContainerGpu {
	names := splitList(visible)
	var selected []*supervisorv1.ContainerGpu
	for i, gpu := range allocated {
		if slices.Contains(names, "all") || slices.Contains(names, strconv.Itoa(i)) || slices.Contains(names, gpu.GetUuid()) {
			selected = append(selected, gpu)
		}
	}
	return selected
}

func (s *session) selectAdapters(selection *deviceSelection, visible string) error {
	available := selection.devicesOfClass("rdma", "infiniband")
	if len(available) == 0 {
		s.warnf("%s has no effect: the node has no CDI specification of class rdma or infiniband %s",
			infiniBandVariable, selection.describeSources())
		return nil
	}
	for _, name := range splitList(visible) {
		if selection.addDevice(available, name) {
			continue
		}
		if name != "all" {
			return fmt.Errorf("%s names %s, which is not in the node's CDI specifications %s", infiniBandVariable, name, selection.describeSources())
		}
		for _, device := range available {
			selection.add(device)
		}
	}
	return nil
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

func (d *deviceSelection) devicesOfClass(classes ...string) []*cdi.Device {
	var devices []*cdi.Device
	for _, name := range d.cache.ListDevices() {
		if device := d.cache.GetDevice(name); slices.Contains(classes, device.GetSpec().GetClass()) {
			devices = append(devices, device)
		}
	}
	return devices
}

// addDevice selects the device with a name, and reports whether there is one.
func (d *deviceSelection) addDevice(available []*cdi.Device, name string) bool {
	i := slices.IndexFunc(available, func(device *cdi.Device) bool { return device.Name == name })
	if i >= 0 {
		d.add(available[i])
	}
	return i >= 0
}

func (d *deviceSelection) add(device *cdi.Device) {
	d.addSpec(device.GetSpec())
	d.devices = append(d.devices, device)
}

func (d *deviceSelection) addSpec(spec *cdi.Spec) {
	if !slices.Contains(d.specs, spec) {
		d.specs = append(d.specs, spec)
	}
}

// describeSources names the directories that were searched, and the first file in them that is invalid.
func (d *deviceSelection) describeSources() string {
	text := "in " + strings.Join(d.dirs, " or ")
	invalid := d.cache.GetErrors()
	for _, path := range slices.Sorted(maps.Keys(invalid)) {
		if !slices.Contains(d.dirs, path) && len(invalid[path]) > 0 {
			return fmt.Sprintf("%s (%v)", text, invalid[path][0])
		}
	}
	return text
}

func (d *deviceSelection) edits() (*deviceEdits, error) {
	all := &cdi.ContainerEdits{ContainerEdits: new(cdispec.ContainerEdits)}
	for _, spec := range d.specs {
		all.Append(&cdi.ContainerEdits{ContainerEdits: &spec.ContainerEdits})
	}
	for _, device := range d.devices {
		all.Append(&cdi.ContainerEdits{ContainerEdits: &device.ContainerEdits})
	}
	// The library would have the runtime create the device files, which needs root.
	nodes := all.DeviceNodes
	all.DeviceNodes = nil
	edited := &specs.Spec{Process: new(specs.Process)}
	if err := all.Apply(edited); err != nil {
		return nil, fmt.Errorf("applying the node's CDI specifications: %w", err)
	}
	// NVIDIA's specifications set the variable to "void", which a step that is started from the container would inherit.
	env := slices.DeleteFunc(edited.Process.Env, func(entry string) bool { return strings.HasPrefix(entry, gpuVariable+"=") })
	for i, mount := range edited.Mounts {
		if slices.Contains(mount.Options, "bind") || slices.Contains(mount.Options, "rbind") || mount.Type == "bind" {
			edited.Mounts[i].Type = "bind"
			edited.Mounts[i].Options = bindOptions(mount.Source, mount.Options)
		}
	}
	return &deviceEdits{env: env, mounts: edited.Mounts, nodes: nodes, hooks: edited.Hooks}, nil
}
