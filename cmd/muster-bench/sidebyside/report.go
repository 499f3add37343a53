package sidebyside

import (
	"fmt"
	"io"
	"math"
	"runtime"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/version"
)

// Report is the result of a comparison.
type Report struct {
	SlurmVersion  string `json:"slurm_version"`
	MusterVersion string `json:"muster_version"`
	CPUs          int    `json:"cpus"`
	Rounds        int    `json:"rounds"`
	// Quick is set if the amounts of work were smaller than those for which the ratios are required.
	Quick bool     `json:"quick"`
	Rows  []Result `json:"rows"`
}

// Result compares one kind of work.
type Result struct {
	Name string `json:"name"`
	Work string `json:"work"`
	// Unit is "ms" or "1/s".
	Unit string `json:"unit"`
	// Slurm and Muster are the medians of SlurmValues and MusterValues.
	Slurm        float64   `json:"slurm"`
	Muster       float64   `json:"muster"`
	SlurmValues  []float64 `json:"slurm_values"`
	MusterValues []float64 `json:"muster_values"`
	// Ratio is how many times better Muster is; below 1 it is worse.
	Ratio         float64 `json:"ratio"`
	RequiredRatio float64 `json:"required_ratio"`
	// SufficientRate, if set, meets the requirement whatever the ratio.
	SufficientRate float64 `json:"sufficient_rate,omitempty"`
	Met            bool    `json:"met"`
	// OneController is the median of OneControllerValues, which are of Muster without replication. OneControllerRatio
	// compares it with Slurm.
	OneController       float64   `json:"one_controller"`
	OneControllerValues []float64 `json:"one_controller_values"`
	OneControllerRatio  float64   `json:"one_controller_ratio"`
}

func newReport(options Options, slurmVersion string, rows []row, slurm, muster, oneController samples) *Report {
	report := &Report{
		SlurmVersion:  slurmVersion,
		MusterVersion: version.Version,
		CPUs:          runtime.NumCPU(),
		Rounds:        options.Rounds,
		Quick:         options.Quick,
	}
	for _, row := range rows {
		report.Rows = append(report.Rows, compare(row, slurm[row.name], muster[row.name], oneController[row.name]))
	}
	return report
}

func compare(row row, slurm, muster, oneController []float64) Result {
	result := Result{
		Name:           row.name,
		Work:           row.work,
		Unit:           row.unit,
		Slurm:          median(slurm),
		Muster:         median(muster),
		SlurmValues:    slurm,
		MusterValues:   muster,
		RequiredRatio:  row.requiredRatio,
		SufficientRate: row.sufficientRate,

		OneController:       median(oneController),
		OneControllerValues: oneController,
	}
	result.Ratio = result.ratioToSlurm(result.Muster)
	result.OneControllerRatio = result.ratioToSlurm(result.OneController)
	reachesRate := row.sufficientRate > 0 && result.Muster >= row.sufficientRate
	result.Met = reachesRate || result.Ratio >= row.requiredRatio
	return result
}

// ratioToSlurm returns how many times better than Slurm's a value is.
func (r Result) ratioToSlurm(value float64) float64 {
	if r.Unit == milliseconds {
		return r.Slurm / value
	}
	return value / r.Slurm
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// Missed returns the names of the rows that miss their requirement. A quick run has no requirements.
func (r *Report) Missed() []string {
	var names []string
	for _, row := range r.Rows {
		if !row.Met && !r.Quick {
			names = append(names, row.Name)
		}
	}
	return names
}

// Print writes the report as a table.
func (r *Report) Print(out io.Writer) error {
	const layout = "%-24s %-4s %9s %9s %7s  %-12s %-6s %14s %7s\n"
	var table strings.Builder
	fmt.Fprintf(&table, "Slurm %s, Muster %s, CPUs: %d, rounds: %d\n", r.SlurmVersion, r.MusterVersion, r.CPUs, r.Rounds)
	fmt.Fprintf(&table, layout, "WORK", "UNIT", "SLURM", "MUSTER", "RATIO", "REQUIRED", "RESULT", "ONE CONTROLLER", "RATIO")
	for _, row := range r.Rows {
		required := fmt.Sprint(row.RequiredRatio)
		if row.SufficientRate > 0 {
			required += fmt.Sprintf(" or %.0f/s", row.SufficientRate)
		}
		verdict := "MISSED"
		if row.Met {
			verdict = "met"
		}
		fmt.Fprintf(&table, layout, row.Work, row.Unit, formatValue(row.Slurm), formatValue(row.Muster), formatRatio(row.Ratio),
			required, verdict, formatValue(row.OneController), formatRatio(row.OneControllerRatio))
	}
	if r.Quick {
		table.WriteString("This quick run only checks the setup. The required ratios apply to the full amounts of work.\n")
	}
	_, err := io.WriteString(out, table.String())
	return err
}

func formatValue(value float64) string { return fmt.Sprintf("%.1f", value) }

// formatRatio rounds down, so that a missed ratio never reads like the required one.
func formatRatio(ratio float64) string { return fmt.Sprintf("%.2f", math.Floor(ratio*100)/100) }
