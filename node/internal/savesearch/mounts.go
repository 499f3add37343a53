package savesearch

import (
	"path/filepath"
	"slices"
	"strings"
)

// mount is a line of /proc/PID/mountinfo: the directory root of a device appears at point.
type mount struct{ device, root, point string }

var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

func parseMounts(mountinfo string) (mounts []mount) {
	for line := range strings.Lines(mountinfo) {
		if f := strings.Fields(line); len(f) > 4 {
			mounts = append(mounts, mount{f[2], unescape.Replace(f[3]), unescape.Replace(f[4])})
		}
	}
	return mounts
}

func isWithin(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// mountOf returns the mount that has a path, and the path on its device.
func mountOf(path string, mounts []mount) (found mount, onDevice string) {
	for _, m := range mounts {
		if isWithin(path, m.point) && len(m.point) >= len(found.point) {
			found = m
		}
	}
	return found, filepath.Join(found.root, strings.TrimPrefix(path, found.point))
}

// toHost returns the node's name for a path of a process, which may be in a container. It returns nothing for files
// that end with the attempt: those of an image, and of a private /tmp.
func toHost(path string, inside, host []mount) string {
	source, onDevice := mountOf(path, inside)
	leadsThere := func(name string) bool {
		m, there := mountOf(name, host)
		return m.device == source.device && there == onDevice
	}
	if leadsThere(path) {
		return path
	}
	if slices.Contains([]string{"/", "/tmp", "/dev/shm"}, source.point) {
		return ""
	}
	for _, m := range host {
		name := filepath.Join(m.point, strings.TrimPrefix(onDevice, m.root))
		if m.device == source.device && leadsThere(name) {
			return name
		}
	}
	return ""
}
