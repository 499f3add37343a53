package container

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/fspath"
	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	// commandsDir has Muster's programs in the container. They are static, so they run in any image.
	commandsDir  = "/run/muster-container/bin"
	programPath  = commandsDir + "/muster-container"
	slurmProgram = "muster-slurm"
	srunProgram  = "muster-srun"
)

const readOnly = "ro"

// restrictions are the flags that a user namespace cannot take off a mount of the node, with their bits in statfs(2).
var restrictions = []struct {
	flag string
	bit  int64
}{{readOnly, unix.ST_RDONLY}, {"nosuid", unix.ST_NOSUID}, {"nodev", unix.ST_NODEV}, {"noexec", unix.ST_NOEXEC}}

// mountList is the mounts of a container, in the order in which they are made.
type mountList []specs.Mount

// planMounts lists the default mounts, then what the devices, the image and the user ask for, and last what Muster needs itself.
func (s *session) planMounts(image *supervisorv1.ContainerImage, devices *deviceEdits) (mountList, error) {
	var list mountList
	list.bind("/proc", "/proc")
	list.bind("/sys", "/sys", readOnly)
	if err := list.addDev(devices.nodes); err != nil {
		return nil, err
	}
	list.tmpfs("/tmp", "mode=1777")
	list.tmpfs("/run", "mode=755")
	list.tmpfs("/var/run", "mode=755")
	list.tmpfs("/var/lock", "mode=1777")
	for _, path := range []string{"/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/machine-id"} {
		list.bindIfExists(path, path, readOnly)
	}
	if err := s.addAptSetting(&list, image.GetRoot()); err != nil {
		return nil, err
	}
	list = append(list, devices.mounts...)
	s.addCompileCache(&list, image)
	err := s.addJobMounts(&list, image.GetMounts())
	return list, err
}

func (s *session) addJobMounts(list *mountList, ofImage []*apiv1.ContainerMount) error {
	s.addUserDirs(list)
	for _, mount := range slices.Concat(ofImage, s.options.GetMounts()) {
		if err := list.add(mount); err != nil {
			return err
		}
	}
	s.addOwnMounts(list)
	return nil
}

// addUserDirs adds the home and checkpoint directories. A job can run without them, so a failure is a warning.
func (s *session) addUserDirs(list *mountList) {
	if s.options.GetMountHome() {
		home := filepath.Clean(s.plan.GetHome())
		if _, err := os.Stat(home); err != nil || !filepath.IsAbs(home) || home == "/" {
			s.warnf("the home directory %q is not available on this node, so it is not mounted", s.plan.GetHome())
		} else {
			list.bind(home, home)
			if s.options.GetRemapRoot() && home != rootHome {
				list.bind(home, rootHome)
			}
		}
	}
	for _, dir := range s.plan.GetWritableDirs() {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			s.warnf("%s is not mounted: %v", dir, err)
			continue
		}
		list.bind(dir, dir)
	}
}

func (s *session) addOwnMounts(list *mountList) {
	for _, path := range s.plan.GetReadOnlyPaths() {
		isRemoved := slices.ContainsFunc(s.options.GetMounts(), func(m *apiv1.ContainerMount) bool {
			return m.GetKind() == apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_UMOUNT && filepath.Clean(m.GetTarget()) == path
		})
		if isRemoved {
			continue
		}
		list.bindIfExists(path, path, readOnly)
		for _, dir := range s.plan.GetWritableDirs() {
			if strings.HasPrefix(dir, path+"/") { // The mount above hides it.
				list.bindIfExists(dir, dir)
			}
		}
	}
	list.tmpfs(commandsDir, "mode=755")
	list.bind(s.plan.GetProgram(), programPath, readOnly)
	programs := []string{"muster"}
	if s.plan.GetCommands() != "" {
		programs = append(programs, slurmProgram, srunProgram)
	}
	for _, name := range programs {
		list.bindIfExists(filepath.Join(filepath.Dir(s.plan.GetProgram()), name), filepath.Join(commandsDir, name), readOnly)
	}
}

// add applies one item of --container-mounts or of the image's fstab.
func (l *mountList) add(mount *apiv1.ContainerMount) error {
	target := filepath.Join("/", mount.GetTarget())
	if target == "/" || target == "/proc" {
		return fmt.Errorf("%s cannot be replaced or removed in a container; choose another target", target)
	}
	if slices.Contains(mount.GetFlags(), "x-detach") { // enroot's spelling of umount
		l.remove(target)
		return nil
	}
	flags := slices.DeleteFunc(slices.Clone(mount.GetFlags()), containerspec.IsInstructionFlag)
	switch mount.GetKind() {
	case apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_TMPFS:
		l.tmpfs(target, flags...)
	case apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_UMOUNT:
		l.remove(target)
	case apiv1.ContainerMountKind_CONTAINER_MOUNT_KIND_UNSPECIFIED:
		if _, err := os.Stat(mount.GetSource()); err != nil {
			if slices.Contains(mount.GetFlags(), "nofail") {
				return nil
			}
			return fmt.Errorf("cannot mount %s at %s: %w; the source must exist on every node, and you need access to it",
				mount.GetSource(), target, fspath.Cause(err))
		}
		l.bind(mount.GetSource(), target, flags...)
	default:
		return fmt.Errorf("the mount at %s is of a kind that this node does not know; upgrade the node", target)
	}
	return nil
}

// bindOptions translates the flags of a bind mount for the runtime.
//
// A directory gets the recursive form of each restriction, which also covers the mounts below it. crun 1.8 fails on that form for a
// file. The plain form is a remount, which must repeat the restrictions that the source has.
func bindOptions(source string, flags []string) []string {
	var options []string
	for _, flag := range flags {
		switch flag {
		case "bind", "rbind": // An ordinary user can only bind recursively.
		case "rw":
			options = slices.DeleteFunc(options, func(earlier string) bool { return earlier == readOnly })
		default:
			options = append(options, flag)
		}
	}
	info, err := os.Stat(source)
	isDir := err == nil && info.IsDir()
	var stats unix.Statfs_t
	isRemounted := !isDir && len(options) > 0 && unix.Statfs(source, &stats) == nil
	for _, restriction := range restrictions {
		switch i := slices.Index(options, restriction.flag); {
		case isDir && i >= 0:
			options[i] = "r" + restriction.flag
		case isRemounted && i < 0 && stats.Flags&restriction.bit != 0:
			options = append(options, restriction.flag)
		}
	}
	return append([]string{"rbind"}, options...)
}

// remove drops the mounts at and below a target. A directory within a bind mount cannot be unmounted, so it is hidden.
func (l *mountList) remove(target string) {
	*l = slices.DeleteFunc(*l, func(m specs.Mount) bool { return isWithin(m.Destination, target) })
	for _, m := range slices.Backward(*l) {
		if m.Type != "bind" || !isWithin(target, m.Destination) {
			continue
		}
		info, err := os.Stat(filepath.Join(m.Source, strings.TrimPrefix(target, m.Destination)))
		if err == nil && info.IsDir() {
			l.tmpfs(target, "mode=755")
		}
		return
	}
}

func (l *mountList) bind(source, target string, flags ...string) {
	*l = append(*l, specs.Mount{Type: "bind", Source: source, Destination: target, Options: bindOptions(source, flags)})
}

func (l *mountList) bindIfExists(source, target string, flags ...string) {
	if _, err := os.Stat(source); err == nil {
		l.bind(source, target, flags...)
	}
}

func (l *mountList) tmpfs(target string, flags ...string) {
	*l = append(*l, specs.Mount{Type: "tmpfs", Source: "tmpfs", Destination: target, Options: append([]string{"nosuid", "nodev"}, flags...)})
}

func isWithin(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }
