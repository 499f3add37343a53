package container

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"syscall"
)

// maxMappedIDs stays below the whole range, from which the runtimes would conclude that they are in no user namespace.
const maxMappedIDs = math.MaxInt32

// needsAllIDs reports whether the container has all of the node's ids instead of only the user's. A save must read every
// file, and a directory that is used in place has several owners. Only root may map them.
func (s *session) needsAllIDs() bool {
	return os.Getuid() == 0 && os.Getgid() == 0 && s.options.GetSavePath() != ""
}

// mapAllIDs gives a new user namespace the ids of this process's namespace, unchanged.
func mapAllIDs(attributes *syscall.SysProcAttr) error {
	var uidErr, gidErr error
	attributes.UidMappings, uidErr = readOwnIDs("/proc/self/uid_map")
	attributes.GidMappings, gidErr = readOwnIDs("/proc/self/gid_map")
	return errors.Join(uidErr, gidErr)
}

func readOwnIDs(path string) ([]syscall.SysProcIDMap, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var ranges []syscall.SysProcIDMap
	for line := range strings.Lines(string(text)) {
		var first, outside, count int
		if _, err := fmt.Sscan(line, &first, &outside, &count); err != nil {
			return nil, fmt.Errorf("reading %s: %w", path, err)
		}
		ranges = append(ranges, syscall.SysProcIDMap{ContainerID: first, HostID: first, Size: min(count, maxMappedIDs)})
	}
	return ranges, nil
}
