//go:build integration

package sidebyside

import (
	"bufio"
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// newBenchmark returns `muster bench`, with a temporary directory that must be empty and unused when the test ends.
func newBenchmark(t *testing.T, args ...string) *exec.Cmd {
	// Not t.TempDir: its names are too long for Unix sockets.
	dir, err := os.MkdirTemp("", "sbs")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Errorf("files were left behind: %v", err)
		}
		environments, _ := filepath.Glob("/proc/[0-9]*/environ")
		for _, path := range environments {
			environment, _ := os.ReadFile(path)
			if bytes.Contains(environment, []byte(dir)) {
				t.Errorf("process %s was left behind", filepath.Base(filepath.Dir(path)))
			}
		}
	})
	if path := os.Getenv("MUSTER_TEST_SLURM_PATH"); path != "" {
		args = append(args, "--slurm-path", path)
	}
	command := exec.Command(filepath.Join(cluster.Bin(t), "muster"), append([]string{"bench"}, args...)...)
	command.Env = append(os.Environ(), "TMPDIR="+dir)
	return command
}

func skipIfSomethingIsMissing(t *testing.T, stderr string) {
	if strings.Contains(stderr, "missing for the comparison with Slurm") {
		t.Skip(stderr)
	}
}

func TestAQuickComparisonDoesEveryWorkOnBothClusters(t *testing.T) {
	command := newBenchmark(t, "slurm", "--quick", "--json")
	var stderr bytes.Buffer
	command.Stderr = &stderr
	stdout, err := command.Output()
	skipIfSomethingIsMissing(t, stderr.String()+string(stdout))
	if err != nil {
		t.Fatalf("%v\n%s%s", err, stdout, &stderr)
	}
	var report struct {
		SlurmVersion string `json:"slurm_version"`
		Rows         []struct {
			Name                 string
			Slurm, Muster, Ratio float64
		}
	}
	if err := json.Unmarshal(stdout, &report); err != nil {
		t.Fatalf("%v\n%s", err, stdout)
	}
	var names []string
	for _, row := range report.Rows {
		names = append(names, row.Name)
		if row.Slurm <= 0 || row.Muster <= 0 || row.Ratio <= 0 {
			t.Errorf("a figure is missing: %+v", row)
		}
	}
	want := []string{"srun", "sinfo", "short-jobs", "sbatch", "sbatch-loops", "squeue", "muster-jobs", "api", "squeue-long"}
	if !slices.Equal(names, want) || report.SlurmVersion == "" {
		t.Errorf("got rows %v of Slurm %q, want %v", names, report.SlurmVersion, want)
	}
}

func TestAnInterruptedComparisonLeavesNothingBehind(t *testing.T) {
	for _, contender := range []string{"Slurm", "Muster"} {
		t.Run(contender, func(t *testing.T) {
			command := newBenchmark(t, "slurm", "--quick", "--rounds", "2", "sinfo", "sbatch-loops")
			pipe, err := command.StderrPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := command.Start(); err != nil {
				t.Fatal(err)
			}
			stderr := ""
			for lines := bufio.NewScanner(pipe); lines.Scan(); {
				stderr += lines.Text() + "\n"
				if strings.HasPrefix(lines.Text(), "round 1 of 2, "+contender+": sinfo") {
					if err := command.Process.Signal(os.Interrupt); err != nil {
						t.Error(err)
					}
				}
			}
			err = command.Wait()
			skipIfSomethingIsMissing(t, stderr)
			if err == nil || !strings.Contains(stderr, contender+": sinfo") {
				t.Errorf("want a failure after the first row, got %v\n%s", err, stderr)
			}
		})
	}
}
