//go:build integration

package sidebyside

import (
	"bytes"
	"encoding/json"
	"testing"
)

func TestTheGrowthOfATinyCaseIsMeasuredOnBothClusters(t *testing.T) {
	command := newBenchmark(t, "growth", "--slurm", "--scale", "0.002", "--json", "jobs")
	var stderr bytes.Buffer
	command.Stderr = &stderr
	// The exit code also says whether the targets of speed were met, which is not this test's business.
	stdout, runErr := command.Output()
	skipIfSomethingIsMissing(t, stderr.String())
	type cost struct {
		WallMs          float64 `json:"wall_ms"`
		ClientMiB       float64 `json:"client_mib"`
		ControllerCPUMs float64 `json:"controller_cpu_ms"`
		SbatchMs        float64 `json:"sbatch_ms"`
		Error           string
	}
	var report struct {
		Rows []struct {
			Cell          string
			Muster, Slurm []cost
		}
	}
	if err := json.Unmarshal(stdout, &report); err != nil || len(report.Rows) == 0 || len(report.Rows[0].Slurm) != 2 {
		t.Fatalf("want rows, the first also of Slurm: %v, %v\n%s%s", runErr, err, stdout, &stderr)
	}
	for _, row := range report.Rows {
		for _, c := range row.Muster {
			if c.Error != "" || min(c.WallMs, c.ClientMiB, c.ControllerCPUMs, c.SbatchMs) <= 0 {
				t.Errorf("%s on Muster: %+v", row.Cell, c)
			}
		}
		for _, c := range row.Slurm {
			if c.Error != "" || c.WallMs <= 0 {
				t.Errorf("%s on Slurm: %+v", row.Cell, c)
			}
		}
	}
}
