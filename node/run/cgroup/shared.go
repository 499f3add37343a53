package cgroup

import (
	"path/filepath"
	"sync"
)

// Shared is the memory cgroup of this process. On a node without cgroups for jobs, such as a pod or an allocation of Slurm,
// it holds all tasks.
type Shared struct {
	// dir is empty if the cgroup is not visible.
	dir     string
	version Version
}

// FindShared looks for the cgroup once, at the usual mount points.
var FindShared = sync.OnceValue(func() Shared { return findShared("/proc", "/sys/fs/cgroup") })

func findShared(proc, mount string) Shared {
	own := Detection{Proc: proc}.own()
	if group, isV1 := own[Memory]; isV1 {
		// A container sees its own cgroup at the top, whatever path the kernel names.
		for _, dir := range []string{filepath.Join(mount, Memory, group), filepath.Join(mount, Memory)} {
			if exists(dir, "memory.oom_control") {
				return Shared{dir, V1}
			}
		}
	}
	if dir := filepath.Join(mount, own[Unified]); exists(dir, "memory.events.local") {
		return Shared{dir, V2}
	}
	return Shared{}
}

// Kills counts its own processes that were killed for memory; 0 if that is not known.
func (s Shared) Kills() uint64 {
	switch {
	case s.dir == "":
		return 0
	case s.version == V1:
		return field(s.dir, "memory.oom_control", "oom_kill")
	}
	return field(s.dir, "memory.events.local", "oom_kill")
}

// DiesWhole reports whether the kernel kills all its processes when memory runs out, as in a pod since Kubernetes 1.28.
func (s Shared) DiesWhole() bool { return s.version == V2 && number(s.dir, "memory.oom.group") == 1 }
