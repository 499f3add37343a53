package container

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/ops/host/fspath"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// apptainer builds a container with `apptainer exec` or `singularity exec`. It has the mounts of a Pyxis container, not
// Apptainer's.
type apptainer struct {
	*session
	image *supervisorv1.ContainerImage
	// scratch has a directory in place of each tmpfs, because Apptainer's own are limited to some megabytes.
	scratch string
}

const (
	// sifEnvDir has the scripts that set the variables of an image that Apptainer built.
	sifEnvDir = "/.singularity.d/env"
	// driverDir is where --nv and --rocm put the driver's libraries.
	driverDir = "/.singularity.d/libs"
)

var (
	// sifEnvCommand is an entrypoint that runs those scripts under another runtime.
	sifEnvCommand = []string{"/bin/sh", "-c", `for script in ` + sifEnvDir + `/*.sh; do . "$script"; done; exec "$@"`, "sh"}
	// driverPrograms are mounted in /usr/bin by --nv and --rocm, with Apptainer's default lists.
	driverPrograms = strings.Fields("nvidia-smi nvidia-debugdump nvidia-persistenced nvidia-cuda-mps-control nvidia-cuda-mps-server " +
		"rocm-smi rocminfo")
	// apptainerFlags are the mount flags that Apptainer applies, or that make no difference to a single user's bind mount.
	apptainerFlags = strings.Fields("ro rw bind rbind nosuid nodev exec private rprivate slave rslave nofail defaults silent " +
		"x-detach x-create=dir x-create=file x-create=auto")
)

func (a apptainer) planMounts() (mountList, error) {
	for _, mount := range a.options.GetMounts() {
		for _, flag := range mount.GetFlags() {
			if !slices.Contains(apptainerFlags, flag) {
				return nil, fmt.Errorf("%s cannot mount %s with %s; remove that flag from --container-mounts",
					a.plan.GetRuntime(), mount.GetTarget(), flag)
			}
		}
	}
	mounts, err := a.session.planMounts(a.image, new(deviceEdits))
	if err != nil {
		return nil, err
	}
	// Apptainer mounts each target once, and in most images /var/run and /var/lock are links into /run.
	var visible mountList
	for _, m := range mounts {
		if link, _ := os.Readlink(a.image.GetRoot() + m.Destination); m.Type == "tmpfs" && isWithin(filepath.Join("/", link), "/run") {
			m.Destination = filepath.Join("/", link)
		}
		isCovered := func(earlier specs.Mount) bool { return isWithin(earlier.Destination, m.Destination) }
		visible = slices.DeleteFunc(visible, isCovered)
		visible = append(visible, m)
	}
	return visible, a.replaceTmpfs(visible)
}

func (a apptainer) replaceTmpfs(mounts mountList) error {
	if err := named.RemoveTree(filepath.Split(a.scratch)); err != nil {
		return err
	}
	for i := range mounts {
		if mounts[i].Type != "tmpfs" {
			continue
		}
		mounts[i].Source = filepath.Join(a.scratch, strconv.Itoa(i))
		if err := os.MkdirAll(mounts[i].Source, 0o755); err != nil {
			return err
		}
	}
	return nil
}

func (a apptainer) command(root string, mounts mountList) (args, env []string, err error) {
	if a.options.GetRemapRoot() { // --fakeroot would depend on /etc/subuid, or preload a library of the node.
		args = a.remapCommand()
	}
	args = append(args, a.plan.GetRuntime(), "--nocolor", "exec", "--userns", "--cleanenv", "--pwd=/")
	args = slices.Concat(args, a.gpuFlags(), a.unshareFlags())
	if slices.Contains(args, "--net") {
		args = append(args, "--network=none")
	}
	if a.options.GetWritable() {
		args = append(args, "--writable")
	}
	unwanted := []string{"home", "cwd", "tmp", "hostfs", "bind-paths", "proc", "sys", "dev"}
	for _, m := range mounts {
		if m.Source == m.Destination && slices.Contains([]string{"/proc", "/sys", "/dev"}, m.Source) {
			unwanted = slices.DeleteFunc(unwanted, func(name string) bool { return "/"+name == m.Source })
			continue
		}
		option := "--mount=type=bind," + quoteCSV("source="+m.Source) + "," + quoteCSV("destination="+m.Destination)
		if slices.Contains(plainFlags(m.Options), readOnly) {
			option += ",ro"
		}
		args = append(args, option)
	}
	args = append(args, "--no-mount="+strings.Join(unwanted, ","), root)
	// Unlike Apptainer's overlay, the underlay never needs a FUSE process, which a signal to the step would end.
	return args, []string{"APPTAINER_UNDERLAY=1", "APPTAINER_CONFIGDIR=" + filepath.Join(a.dir, "apptainer")}, nil
}

func quoteCSV(field string) string { return `"` + strings.ReplaceAll(field, `"`, `""`) + `"` }

func (a apptainer) gpuFlags() []string {
	visible := taskenv.Parse(a.environment(a.image.GetEnv(), "")).Get(gpuVariable)
	if visible == "void" || visible == "" && len(a.plan.GetGpus()) == 0 {
		return nil
	}
	if hasAMDGPUs() {
		return []string{"--rocm"}
	}
	return []string{"--nv"}
}

// prepareRoot creates the mount points, which Apptainer does neither in a writable root nor within another mount.
func (a apptainer) prepareRoot(root string, mounts mountList) error {
	if len(a.gpuFlags()) > 0 {
		driver := mountList{{Source: "/", Destination: driverDir}}
		for _, dir := range a.runtimePath() {
			for _, name := range driverPrograms {
				driver.bindIfExists(filepath.Join(dir, name), "/usr/bin/"+name)
			}
		}
		mounts = slices.Concat(mounts, driver)
	}
	for i, m := range mounts {
		parent := specs.Mount{Source: root}
		for _, earlier := range mounts[:i] {
			if isWithin(m.Destination, earlier.Destination) {
				parent = earlier
			}
		}
		if err := makeMountPoint(parent.Source, strings.TrimPrefix(m.Destination, parent.Destination), m.Source); err != nil {
			return fmt.Errorf("creating the mount point %s: %w", m.Destination, fspath.Cause(err))
		}
	}
	return nil
}

func makeMountPoint(root, target, source string) error {
	path, err := securejoin.SecureJoin(root, target)
	if err != nil || fspath.Exists(path) {
		return err
	}
	if isDir := fspath.Exists(source + "/."); isDir {
		return os.MkdirAll(path, 0o755)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, nil, 0o644)
}

// containerEnv takes from Apptainer only what the scripts of its own images set.
func (a apptainer) containerEnv(reported []string) []string {
	env := a.imageEnv(a.image)
	if isSIF(a.image) {
		reported = withoutPrefixes(reported, "APPTAINER", "SINGULARITY", "HOME=", "TERM=", "PS1=", "PROMPT_COMMAND=")
		isDefault := func(entry string) bool { return entry == "LANG=C" || entry == "LD_LIBRARY_PATH="+driverDir }
		env = append(env, changedVariables(nil, slices.DeleteFunc(reported, isDefault))...)
	}
	if len(a.gpuFlags()) > 0 {
		env = append(env, "MUSTER_DRIVER_LIBRARIES="+driverDir) // Package taskenv adds it to each task's search path.
	}
	return env
}

func isSIF(image *supervisorv1.ContainerImage) bool {
	return fspath.Exists(image.GetRoot() + sifEnvDir)
}
