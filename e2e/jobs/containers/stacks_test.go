package containers

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// pySpy prints the container's mark as a stack, and leaves a child behind.
const pySpy = `#!/bin/sh
setsid sleep 177 >/dev/null 2>&1 &
echo $! >/work/py-spy-child
echo "[{\"frames\": [{\"name\": \"$(cat /mark)\"}]}]"
`

func pySpyOfTheImage(t *testing.T, s *site, user *account) {
	if exec.Command("/bin/sh", "-c", "PATH="+subprocess.SystemPath+"; command -v py-spy").Run() == nil {
		t.Skip("the node's own py-spy comes first")
	}
	root := markedRoot(t, "frame-of-the-image")
	check(t, os.WriteFile(filepath.Join(root, "bin/py-spy"), []byte(pySpy), 0o755))
	// Stacks are taken of programs with this name.
	check(t, os.Rename(filepath.Join(root, "bin/busybox"), filepath.Join(root, "bin/python")))
	check(t, os.Symlink("python", filepath.Join(root, "bin/busybox")))
	job := user.must(`sbatch --parsable --hang-timeout=0:10 --on-failure=hang:fail -o /dev/null \
		--wrap "srun --container-image=$1 --container-mounts=.:/work sleep 600"`, s.squash(t, root, "py-spy.sqsh"))
	user.waitForEnd(job)
	user.waitFor("frame-of-the-image", "muster postmortem $1", job)
	child, err := strconv.Atoi(user.must("cat py-spy-child"))
	if err != nil || procstat.IsAlive(child) {
		t.Errorf("py-spy's child %d outlives the job (%v)", child, err)
	}
}
