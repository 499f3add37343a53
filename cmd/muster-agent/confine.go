package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"

	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/private"
)

// Values of --cgroups.
const (
	cgroupsAuto = "auto"
	cgroupsOn   = "on"
	cgroupsOff  = "off"
)

// confinement finds what the machine offers to keep jobs apart, as far as that is wanted, and adds what it does not offer to
// the node's limitations. dir is the agent's directory.
func (d *declared) confinement(dir string, spec *apiv1.NodeSpec) (*cgroup.Hierarchy, *private.Store) {
	var groups *cgroup.Hierarchy
	var store *private.Store
	// Declared resources are not the machine's: several nodes pretend to have all of it.
	if d.Cgroups == cgroupsOn || d.Cgroups != cgroupsOff && !spec.GetDeclared() {
		var missing []string
		groups, missing = cgroup.Detect(cgroup.Detection{Node: d.Name, Unit: jobsUnit()})
		spec.Limitations = append(spec.Limitations, missing...)
	} else {
		spec.Limitations = append(spec.Limitations,
			"no cgroup: process groups and rlimits only, so jobs' memory, CPU and device limits are not enforced (enable with --cgroups=on)")
	}
	if groups == nil && cgroup.FindShared().DiesWhole() {
		spec.Limitations = append(spec.Limitations, nodestatus.MemoryLimitation)
	}
	spec.Limitations = append(spec.Limitations, d.hostLimitations(spec)...)
	if !d.PrivateTmp {
		return groups, nil
	}
	switch err := private.Supported(); {
	case err != nil:
		spec.Limitations = append(spec.Limitations, err.Error())
	case isInPrivateDir(dir):
		spec.Limitations = append(spec.Limitations, "no private /tmp and /dev/shm for jobs: they would hide the agent's directory "+dir+
			"; move it elsewhere")
	default:
		store = &private.Store{Disk: filepath.Join(dir, "private"), Memory: private.MemoryDir(d.Name)}
	}
	return groups, store
}

// localDir checks --local-dir. hasPrivateDirs is set if jobs have their own /tmp and /dev/shm.
func (d *declared) localDir(hasPrivateDirs bool) (string, error) {
	if d.LocalDir == "" {
		return "", nil
	}
	dir := filepath.Clean(d.LocalDir)
	if info, err := os.Stat(dir); err != nil || !info.IsDir() || !filepath.IsAbs(dir) {
		return "", fmt.Errorf("--local-dir %s is not the absolute path of a directory; mount or create it", d.LocalDir)
	}
	if hasPrivateDirs && isInPrivateDir(dir) {
		return "", fmt.Errorf("--local-dir %s would be hidden by the jobs' private /tmp and /dev/shm; mount a tmpfs elsewhere", dir)
	}
	return dir, nil
}

func isInPrivateDir(dir string) bool {
	return strings.HasPrefix(dir+"/", "/tmp/") || strings.HasPrefix(dir+"/", "/dev/shm/")
}
