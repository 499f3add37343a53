package squashfs

import (
	"os"
	"os/exec"
	"path/filepath"

	"github.com/muster-hpc/muster/ops/imagespec"
	"github.com/muster-hpc/muster/ops/subprocess"
)

// findProgram prefers the node's program to one in PATH, which is the job's.
func findProgram(name string) (string, error) {
	for _, dir := range filepath.SplitList(subprocess.SystemPath) {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name), nil
		}
	}
	program, err := exec.LookPath(name)
	if err != nil {
		return "", imagespec.Failf(imagespec.CauseOther, "this node has no %s; ask an administrator to install squashfs-tools", name)
	}
	return program, nil
}

// maxOutputBytes is how much of a program's output is kept. It leaves space for a line about each device of a full /dev.
const maxOutputBytes = 1 << 20
