package scriptcheck

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// checkDirectory judges a checkpoint directory by what this host has. One below the working directory is as
// reachable as the job's other files.
func checkDirectory(dir, workDir string) string {
	if isWithin(dir, workDir) {
		return ""
	}
	fixed, _, _ := strings.Cut(dir, "%")
	parent, existing := filepath.Dir(fixed), filepath.Clean(fixed)
	for filepath.IsAbs(existing) && errors.Is(unix.Access(existing, unix.F_OK), fs.ErrNotExist) {
		existing = filepath.Dir(existing)
	}
	// Programs create missing directories where they can.
	canBeCreated := existing != "/" && !errors.Is(unix.Access(existing, unix.W_OK), fs.ErrPermission)
	if !isWithin(existing, parent) && !canBeCreated {
		return fmt.Sprintf("--checkpoint-dir=%s: %s does not exist on this host; correct the path, unless the nodes have it", dir, parent)
	}
	// A job that also works in such a directory is on a cluster of one machine.
	isTemporary := slices.ContainsFunc([]string{"/tmp", "/var/tmp", "/dev/shm"}, func(root string) bool {
		return isWithin(dir, root) && !isWithin(workDir, root)
	})
	if isTemporary {
		return fmt.Sprintf("--checkpoint-dir=%s is local to each node, so a restart on other nodes starts over; use shared storage", dir)
	}
	return ""
}

func isWithin(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}
