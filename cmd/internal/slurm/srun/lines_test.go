package srun

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestASharedFileHasWholeLinesUnlessUnbuffered(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	for option, want := range map[string]string{"--quiet": "other\none\n", "--unbuffered": "onother\ne\n"} {
		synctest.Test(t, func(t *testing.T) {
			pieces := []*nodev1.ReadOutputResponse{slurmtest.Out(0, 0, "on"), slurmtest.Err(0, 0, "other\n"), slurmtest.Out(0, 2, "e\n")}
			c := twoAgents(t, &slurmtest.Agent{Pieces: pieces, Exits: slurmtest.Ends(0, 1, 0, 0)}, &slurmtest.Agent{Exits: slurmtest.Ends(1, 1, 0, 0)})
			got := try(t, c, inside, option, "-o", path, "x")
			if text, err := os.ReadFile(path); got.Code != 0 || err != nil || string(text) != want {
				t.Errorf("%s: the file has %q, %v; %+v", option, text, err, got)
			}
		})
	}
}
