package sidebyside

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
)

func TestARatioAboveOneMeansThatMusterIsBetter(t *testing.T) {
	for _, c := range []struct {
		row           string
		slurm, muster []float64
		ratio         float64
		met           bool
	}{
		{"squeue", []float64{80, 500, 70}, []float64{20, 10, 50}, 4, true},
		{"sinfo", []float64{10}, []float64{15, 25}, 0.5, false},
		{"short-jobs", []float64{40}, []float64{100}, 2.5, false},
		{"api", []float64{800}, []float64{4000}, 5, true},
		{"api", []float64{2000}, []float64{5000}, 2.5, true},
		{"api", []float64{1000}, []float64{4000}, 4, false},
	} {
		rows, err := selectRows(allRows(fullSizes), []string{c.row})
		if err != nil {
			t.Fatal(err)
		}
		// One controller is as fast as Slurm here, which must not change the verdict.
		if got := compare(rows[0], c.slurm, c.muster, c.slurm); got.Ratio != c.ratio || got.Met != c.met || got.OneControllerRatio != 1 {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

// Commands that exit with 0 and print a plausible line, but do nothing, must not yield a figure.
func TestWorkThatWasNotDoneIsAnError(t *testing.T) {
	dir := t.TempDir()
	commands := map[string]string{}
	for _, name := range commandNames {
		script := "#!/bin/sh\n"
		if name == "sbatch" {
			script += "echo Submitted batch job 7\n"
		}
		commands[name] = filepath.Join(dir, name)
		if err := os.WriteFile(commands[name], []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	submitter := filepath.Join(dir, "submit")
	if err := os.WriteFile(submitter, []byte("#!/bin/sh\necho 500 1000000\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, row := range allRows(quickSizes) {
		c := &cluster{commands: commands, ownListing: "squeue", dir: dir, queued: row.queuedJobs}
		c.api = slurmAPI{cluster: c, submitter: submitter}
		if values, err := row.measure(t.Context(), c); err == nil {
			t.Errorf("%s: got %v, want an error", row.name, values)
		}
	}
}

func TestMissingProgramsAreNamedWithTheirPackages(t *testing.T) {
	dir := t.TempDir()
	_, err := findSlurmPrograms(dir)
	if !errors.Is(err, slurmpeer.ErrMissing) || !strings.Contains(err.Error(), "munged") || !strings.Contains(err.Error(), "apt-get install slurm-wlm") {
		t.Errorf("without Slurm: %v", err)
	}

	err = errors.Join(
		os.WriteFile(filepath.Join(dir, "muster-slurm"), nil, 0o755),
		os.Symlink("muster-slurm", filepath.Join(dir, "sbatch")))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := findSlurmPrograms(dir); !errors.Is(err, slurmpeer.ErrMissing) || !strings.Contains(err.Error(), "is Muster's") {
		t.Errorf("with Muster's sbatch: %v", err)
	}

	t.Setenv("PATH", dir)
	if _, err := compileSubmitter(t.Context(), dir); !errors.Is(err, slurmpeer.ErrMissing) || !strings.Contains(err.Error(), "gcc") {
		t.Errorf("without a compiler: %v", err)
	}
}
