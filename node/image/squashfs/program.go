package squashfs

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// apptainerPrograms is where Apptainer's packages keep their own squashfs-tools.
const apptainerPrograms = "/usr/libexec/apptainer/bin"

// findProgram prefers the node's program to one in PATH, which is the job's, unless the node's is an old unsquashfs.
func findProgram(name string) (string, error) {
	var outdated string
	for _, dir := range filepath.SplitList(subprocess.SystemPath + ":" + apptainerPrograms + ":" + os.Getenv("PATH")) {
		program, err := exec.LookPath(filepath.Join(dir, name))
		if err != nil || !filepath.IsAbs(dir) {
			continue
		}
		if name != "unsquashfs" || isSafeUnconfined(program) {
			return program, nil
		}
		outdated = cmp.Or(outdated, program)
	}
	if outdated == "" {
		return "", imagespec.Failf(imagespec.CauseOther, "this node has no %s; ask an administrator to install squashfs-tools", name)
	}
	return outdated, nil
}

// maxOutputBytes is how much of a program's output is kept. It leaves space for a line about each device of a full /dev.
const maxOutputBytes = 1 << 20
