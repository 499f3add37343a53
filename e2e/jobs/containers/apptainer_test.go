package containers

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"
)

func TestHeavyEveryKindOfImageRunsUnderApptainerAndUnderAnOCIRuntime(t *testing.T) {
	apptainer := filepath.Join(cmp.Or(os.Getenv("MUSTER_FRAMEWORKS"), "/opt/muster-frameworks"), "apptainer/bin/apptainer")
	if _, err := os.Stat(apptainer); err != nil {
		t.Skip("needs Apptainer (.ci/install-frameworks apptainer)")
	}
	for _, runtime := range []string{apptainer, "runc"} {
		t.Run(filepath.Base(runtime), func(t *testing.T) {
			t.Setenv("MUSTER_CONTAINER_RUNTIME", runtime)
			s := newSite(t, "--nodes", "1")
			alice := s.newAccount(t)
			root := markedRoot(t, "file")
			sqsh, sif, definition := s.squash(t, root, "image.sqsh"), filepath.Join(s.Dir, "image.sif"), filepath.Join(s.Dir, "image.def")
			check(t, os.WriteFile(definition, []byte("Bootstrap: localimage\nFrom: "+root+
				"\n%environment\nexport A=image B=image\n%runscript\nexport C=entrypoint\nexec \"$@\"\n"), 0o644))
			run(t, apptainer, "build", sif, definition)
			pushed, _ := s.pushMarked(t, "team/train:v1", "registry")

			compileCaches(t, s, alice)

			const step = `A=job B=job C=job srun -Q --container-env=B --container-image="$@" sh -c 'echo $(cat /mark) $A $B $C'`
			alice.prints("registry job job job", step, pushed)
			alice.prints("file job job job", step, sqsh)
			alice.prints("file image job job\nfile image job job", step, sif, "-n2")
			alice.prints("file image job entrypoint", step, sif, "--container-entrypoint")
			alice.fails("nor an unencrypted SIF image", `head -c 5000 "$1" >cut.sif; srun --container-image=./cut.sif true`, sif)
			if runtime == apptainer {
				alice.fails("remove that flag", step, sqsh, "--container-mounts=/etc:/m:noexec")
			}
			s.wantHealthyNodes(t)
		})
	}
}
