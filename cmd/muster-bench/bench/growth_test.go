package bench

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestTheTableOfCasesIsWellFormed(t *testing.T) {
	cases, err := selectCases(nil)
	if err != nil {
		t.Fatal(err)
	}
	interfaces := []string{"slurm", "muster", "json", "grpc", "rest", "python", "console"}
	seen := map[string]bool{}
	for _, c := range cases {
		scripts := []string{c.Setup}
		for _, cell := range c.Cells {
			name := c.Name + "/" + cell.Name
			if seen[name] || cell.Run == "" || !slices.Contains(interfaces, cell.Via) {
				t.Errorf("%s is repeated, runs nothing, or has an unknown interface: %+v", name, cell)
			}
			seen[name] = true
			scripts = append(scripts, cell.Prepare, cell.Run, cell.Check)
		}
		if output, err := exec.Command("bash", "-n", "-c", strings.Join(scripts, "\n")).CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", c.Name, err, output)
		}
	}
}

func TestACellCountsOnlyIfItDidItsWork(t *testing.T) {
	if _, err := exec.LookPath("time"); err != nil {
		t.Skip("needs GNU time")
	}
	dir := t.TempDir()
	for _, name := range slurmCommands {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	shell, err := newGrowthShell(filepath.Join(dir, "work"), dir, nil, 3, 1)
	if err != nil {
		t.Fatal(err)
	}
	cells := []growthCell{
		{Name: "done", Run: "seq $N"},
		{Name: "done with a text", Run: "echo ab ab a; printf a; printf b", Prints: "ab"},
		{Name: "silent", Run: "squeue"},
		{Name: "too many lines", Run: "seq 4"},
		{Name: "exit status", Run: "seq $N; false"},
		{Name: "early exit status", Run: "false | cat; seq $N"},
		{Name: "own check", Run: "seq $N", Check: "lines $N squeue"},
	}
	costs := map[string]Cost{}
	if err := shell.runCase(t.Context(), "", cells, unobserved, costs); err != nil {
		t.Fatal(err)
	}
	for _, cell := range cells {
		if isDone := costs[cell.Name].Error == ""; isDone != strings.HasPrefix(cell.Name, "done") {
			t.Errorf("%s: %+v", cell.Name, costs[cell.Name])
		}
	}
}

func TestATextIsCountedAcrossWrites(t *testing.T) {
	counter := &textCounter{text: []byte("trial")}
	for _, piece := range []string{"a tri", "a", "l trial", "trial t"} {
		_, _ = counter.Write([]byte(piece))
	}
	if counter.count != 3 {
		t.Errorf("counted %d, want 3", counter.count)
	}
}

func TestEachTargetOfACellIsJudged(t *testing.T) {
	usual := Cost{WallMs: 10, ClientMiB: 10, ControllerMiB: 50}
	for _, c := range []struct {
		large     Cost
		exception string
		missed    string
	}{
		{large: Cost{WallMs: 130, ClientMiB: 130, ControllerMiB: 650, SbatchMs: 249}},
		{large: Cost{WallMs: 131}, missed: "time"},
		{large: Cost{ClientMiB: 131}, missed: "memory"},
		{large: Cost{ControllerMiB: 651}, missed: "memory"},
		{large: Cost{WallMs: 999, ClientMiB: 200, SbatchMs: 250, LostLeases: 1}, exception: "why", missed: "client-memory sbatch lease"},
		{large: Cost{Error: "exit status 1"}, missed: "failed"},
	} {
		row := GrowthRow{Muster: [2]Cost{usual, c.large}, Exception: c.exception}
		if row.judge(); strings.Join(row.Missed, " ") != c.missed {
			t.Errorf("%+v: missed %v", c, row.Missed)
		}
	}
}
