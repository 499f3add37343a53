package savesearch

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// parseMounts reads the text of /proc/PID/mountinfo.
func parseMounts(text string) []*mountinfo.Info {
	mounts, _ := mountinfo.GetMountsFromReader(strings.NewReader(text), nil) // Like a process that has exited, it then has no mounts.
	return mounts
}

func isSameDevice(a, b *mountinfo.Info) bool { return a.Major == b.Major && a.Minor == b.Minor }

func isWithin(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// mountOf returns the mount that has a path, and the path on its device.
func mountOf(path string, mounts []*mountinfo.Info) (found mountinfo.Info, onDevice string) {
	for _, m := range mounts {
		if isWithin(path, m.Mountpoint) && len(m.Mountpoint) >= len(found.Mountpoint) {
			found = *m
		}
	}
	return found, filepath.Join(found.Root, strings.TrimPrefix(path, found.Mountpoint))
}

// toHost returns the node's name for a path of a process, which may be in a container. It returns nothing for files
// that end with the attempt: those of an image, and of a private /tmp.
func toHost(path string, inside, host []*mountinfo.Info) string {
	source, onDevice := mountOf(path, inside)
	leadsThere := func(name string) bool {
		m, there := mountOf(name, host)
		return isSameDevice(&m, &source) && there == onDevice
	}
	if leadsThere(path) {
		return path
	}
	if slices.Contains([]string{"/", "/tmp", "/dev/shm"}, source.Mountpoint) {
		return ""
	}
	for _, m := range host {
		name := filepath.Join(m.Mountpoint, strings.TrimPrefix(onDevice, m.Root))
		if isSameDevice(m, &source) && leadsThere(name) {
			return name
		}
	}
	return ""
}
