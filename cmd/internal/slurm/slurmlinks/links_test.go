package slurmlinks

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/ops/host/fspath"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newBinDir(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "bin")
	must(t, os.Mkdir(dir, 0o755))
	must(t, os.WriteFile(filepath.Join(dir, Program), nil, 0o755))
	must(t, os.WriteFile(filepath.Join(dir, srunProgram), nil, 0o755))
	return dir
}

func wantLinks(t *testing.T, dir, binDir string) {
	t.Helper()
	for _, name := range Names {
		program := Program
		if name == "srun" {
			program = srunProgram
		}
		if !fspath.IsSame(filepath.Join(dir, name), filepath.Join(binDir, program)) {
			t.Errorf("%s in %s does not lead to %s", name, dir, binDir)
		}
	}
}

func TestNamesAreTheCommandsOfTheProgram(t *testing.T) {
	if !slices.Equal(Names, slurm.Names()) || !slices.Equal(Names, session.Names) {
		t.Errorf("links %v, commands %v", Names, slurm.Names())
	}
}

func TestLinksBesideTheProgramSurviveAMove(t *testing.T) {
	bin := newBinDir(t)
	must(t, Create(bin, bin, false))
	must(t, Create(bin, bin, false))
	must(t, os.Rename(bin, bin+"-moved"))
	wantLinks(t, bin+"-moved", bin+"-moved")
}

func TestLinksOfAnEarlierInstallationAreRedirected(t *testing.T) {
	dir, earlier, bin := filepath.Join(t.TempDir(), "new/dir"), newBinDir(t), newBinDir(t)
	must(t, Create(dir, earlier, false))
	must(t, os.RemoveAll(earlier))
	must(t, Create(dir, bin, false))
	wantLinks(t, dir, bin)
}

func TestSlurmsProgramsAreReplacedOnlyOnRequest(t *testing.T) {
	dir, bin := t.TempDir(), newBinDir(t)
	must(t, os.WriteFile(filepath.Join(dir, "srun"), []byte("Slurm"), 0o755))
	must(t, os.Symlink("/opt/slurm/bin/squeue", filepath.Join(dir, "squeue")))
	if err := Create(dir, bin, false); !errors.Is(err, ErrOccupied) {
		t.Fatalf("got %v", err)
	}
	must(t, Remove(dir))
	text, _ := os.ReadFile(filepath.Join(dir, "srun"))
	if entries, _ := os.ReadDir(dir); len(entries) != 2 || string(text) != "Slurm" {
		t.Fatalf("the directory changed: %v, srun is %q", entries, text)
	}
	must(t, Create(dir, bin, true))
	wantLinks(t, dir, bin)
	must(t, Remove(dir))
	if entries, _ := os.ReadDir(dir); len(entries) != 0 {
		t.Errorf("%v are left", entries)
	}
}

func TestNothingIsLinkedToAMissingProgram(t *testing.T) {
	if err := Create(t.TempDir(), t.TempDir(), false); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

func TestFindKnowsEveryLayoutAndIgnoresSlurm(t *testing.T) {
	for _, layout := range []string{"slurm", "../lib/muster/slurm", "."} {
		bin := newBinDir(t)
		must(t, os.WriteFile(filepath.Join(bin, "srun"), []byte("Slurm"), 0o755))
		if found := Find(bin); found != "" {
			t.Errorf("found %s, which has Slurm's srun", found)
		}
		dir := filepath.Join(bin, layout)
		must(t, Create(dir, bin, true))
		if found := Find(bin); found != dir {
			t.Errorf("found %q, want %q", found, dir)
		}
	}
}
