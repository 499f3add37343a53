package container

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	cdispec "tags.cncf.io/container-device-interface/specs-go"

	"github.com/muster-hpc/muster/ops/host/fspath"
)

// standardDevices are the entries of /dev that every OCI container gets anew, besides the standard links.
var standardDevices = []string{"null", "zero", "full", "random", "urandom", "tty", "ptmx", "pts"}

// addDev adds /dev and the device files of CDI. An ordinary user cannot create device files, so all of them are bind mounts.
//
// The container has the node's /dev, as in enroot: the step's cgroup decides which devices can be opened, and CUDA_VISIBLE_DEVICES
// counts on that. Only a CDI device under a name that the node lacks needs a /dev that can take another entry.
func (l *mountList) addDev(nodes []*cdispec.DeviceNode) error {
	var renamed mountList
	for _, node := range nodes {
		source := cmp.Or(node.HostPath, node.Path)
		if _, err := os.Stat(source); err != nil {
			return fmt.Errorf("the device %s of the node's CDI specification is not available: %w; generate the specification again",
				source, fspath.Cause(err))
		}
		if source != node.Path || !isWithin(node.Path, "/dev") {
			renamed.bind(source, node.Path)
		}
	}
	if len(renamed) == 0 {
		l.bind("/dev", "/dev")
		return nil
	}
	entries, err := os.ReadDir("/dev")
	if err != nil {
		return err
	}
	l.tmpfs("/dev", "mode=755")
	for _, entry := range entries {
		path := filepath.Join("/dev", entry.Name())
		if entry.Type() != fs.ModeSymlink && !slices.Contains(standardDevices, entry.Name()) {
			l.bind(path, path)
		}
	}
	*l = append(*l, specs.Mount{Type: "devpts", Source: "devpts", Destination: "/dev/pts", Options: []string{"newinstance", "ptmxmode=666"}})
	*l = append(*l, renamed...)
	return nil
}
