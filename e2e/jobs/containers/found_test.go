//go:build integration

package containers

import (
	"archive/zip"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHeavyContainersThatShareADirectoryAreEachFoundSaving(t *testing.T) {
	s := newSite(t, "--nodes", "2")
	user, root := s.newAccount(t), markedRoot(t, "saving")
	saved, err := zip.OpenReader("../../../checkpoint/internal/tensors/testdata/torch.zip")
	check(t, err)
	defer saved.Close()
	state, err := fs.ReadFile(saved, "finite/state.pt")
	check(t, err)
	check(t, os.WriteFile(filepath.Join(root, "state"), state, 0o644))
	image := s.squash(t, root, "saving.sqsh")

	// A copy of dd stands for a program whose save takes a few seconds.
	const script = `mkdir /project/$RUN; cd /project/$RUN; cp /bin/dd .; (cat /state; sleep 6) | ./dd of=ckpt.pt; sleep 600`
	jobs := map[string]string{}
	for _, name := range []string{"no-container-remap-root", "container-remap-root"} {
		jobs[name] = user.must(`RUN=$2 sbatch --parsable --auto-resume --container-image=$1 --$2 `+
			`--container-mounts=$HOME:/project --wrap "$3"`, image, name, script)
	}
	for name, job := range jobs {
		user.waitFor("complete, resume", "muster checkpoint list $1", job)
		list := user.must("muster checkpoint list $1", job)
		if strings.Count(list, "ckpt.pt") != 1 || !strings.Contains(list, filepath.Join(user.home, name, "ckpt.pt")) {
			t.Errorf("job %s has not just its own save, by the node's path:\n%s", job, list)
		}
	}
}
