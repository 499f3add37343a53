package bench

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// The targets of every cell.
const (
	maxGrowthRatio = 13
	maxSbatchMs    = 250
	maxClientMiB   = 200
)

// GrowthReport is what `muster bench growth --json` prints.
type GrowthReport struct {
	Seed  uint16      `json:"seed"`
	Scale float64     `json:"scale"`
	Rows  []GrowthRow `json:"rows"`
}

// GrowthRow is one cell at both sizes.
type GrowthRow struct {
	Case string `json:"case"`
	Cell string `json:"cell"`
	Via  string `json:"via"`
	// Size is the usual size.
	Size int `json:"size"`
	// Muster has the costs at the usual size and at the large one. So has Slurm, if it was measured.
	Muster [2]Cost `json:"muster"`
	Slurm  []Cost  `json:"slurm,omitempty"`
	// TimeRatio is that of the wall times. MemoryRatio is the client's or the controller's, whichever is higher.
	TimeRatio   float64 `json:"time_ratio"`
	MemoryRatio float64 `json:"memory_ratio"`
	// Exception says why the ratios may be above their target.
	Exception string `json:"exception,omitempty"`
	// Missed names the targets that were not met.
	Missed []string `json:"missed,omitempty"`
}

// Cost is what one cell took at one size.
type Cost struct {
	WallMs          float64 `json:"wall_ms"`
	ClientCPUMs     float64 `json:"client_cpu_ms"`
	ClientMiB       float64 `json:"client_mib"`
	ControllerCPUMs float64 `json:"controller_cpu_ms,omitempty"`
	ControllerMiB   float64 `json:"controller_mib,omitempty"`
	// SbatchMs is the time of the slowest unrelated sbatch.
	SbatchMs   float64 `json:"sbatch_ms,omitempty"`
	LostLeases int     `json:"lost_leases,omitempty"`
	// Error says why the cell failed, or did not do its work.
	Error string `json:"error,omitempty"`
}

// summarizeCosts returns the run with the median time. A stall, a lost lease or an error counts whichever run had it.
func summarizeCosts(runs []Cost) Cost {
	slices.SortFunc(runs, func(a, b Cost) int { return cmp.Compare(a.WallMs, b.WallMs) })
	summary := runs[len(runs)/2]
	for _, run := range runs {
		summary.SbatchMs = max(summary.SbatchMs, run.SbatchMs)
		summary.LostLeases = max(summary.LostLeases, run.LostLeases)
		summary.Error = cmp.Or(summary.Error, run.Error)
	}
	return summary
}

// judge sets the ratios and the missed targets.
func (r *GrowthRow) judge() {
	usual, large := r.Muster[0], r.Muster[1]
	hasFailed := usual.Error != "" || large.Error != ""
	if !hasFailed {
		r.TimeRatio = large.WallMs / usual.WallMs
		r.MemoryRatio = max(large.ClientMiB/usual.ClientMiB, large.ControllerMiB/usual.ControllerMiB)
	}
	for _, target := range []struct {
		name     string
		isMissed bool
	}{
		{"failed", hasFailed},
		{"time", r.Exception == "" && r.TimeRatio > maxGrowthRatio},
		{"memory", r.Exception == "" && r.MemoryRatio > maxGrowthRatio},
		{"client-memory", max(usual.ClientMiB, large.ClientMiB) >= maxClientMiB},
		{"sbatch", max(usual.SbatchMs, large.SbatchMs) >= maxSbatchMs},
		{"lease", usual.LostLeases+large.LostLeases > 0},
	} {
		if target.isMissed {
			r.Missed = append(r.Missed, target.name)
		}
	}
}

func (r *GrowthRow) name() string { return r.Case + "/" + r.Cell }

// Missed returns the names of the cells that miss a target.
func (r *GrowthReport) Missed() []string {
	var names []string
	for _, row := range r.Rows {
		if len(row.Missed) > 0 {
			names = append(names, row.name())
		}
	}
	return names
}

// Print writes the report as a table, followed by the exceptions and the errors.
func (r *GrowthReport) Print(out io.Writer) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	var notes strings.Builder
	fmt.Fprintf(table, "Seed %d, scale %v. A pair is of SIZE and of %d times that. Times are in ms, memory in MiB.\n", r.Seed, r.Scale, growthFactor)
	fmt.Fprintln(table, "CELL\tVIA\tSIZE\tTIME\tRATIO\tCLIENT CPU\tCONTROLLER CPU\tCLIENT MEMORY\tCONTROLLER MEMORY\tRATIO\tSBATCH\tSLURM\tRESULT")
	for _, row := range r.Rows {
		muster := row.Muster[:]
		wall := func(c Cost) float64 { return c.WallMs }
		result := "met"
		if row.Exception != "" && max(row.TimeRatio, row.MemoryRatio) > maxGrowthRatio {
			result = "exception"
			fmt.Fprintf(&notes, "%s: %s\n", row.name(), row.Exception)
		}
		if len(row.Missed) > 0 {
			result = "MISSED " + strings.Join(row.Missed, ",")
		}
		fmt.Fprintf(table, "%s\t%s\t%d\t%s\t%.1f\t%s\t%s\t%s\t%s\t%.1f\t%.0f\t%s\t%s\n", row.name(), row.Via, row.Size,
			formatPair(muster, wall), row.TimeRatio,
			formatPair(muster, func(c Cost) float64 { return c.ClientCPUMs }),
			formatPair(muster, func(c Cost) float64 { return c.ControllerCPUMs }),
			formatPair(muster, func(c Cost) float64 { return c.ClientMiB }),
			formatPair(muster, func(c Cost) float64 { return c.ControllerMiB }), row.MemoryRatio,
			max(muster[0].SbatchMs, muster[1].SbatchMs), formatPair(row.Slurm, wall), result)
		if err := firstError(muster); err != "" {
			fmt.Fprintf(&notes, "%s: %s\n", row.name(), err)
		}
		if err := firstError(row.Slurm); err != "" {
			fmt.Fprintf(&notes, "%s on Slurm: %s\n", row.name(), err)
		}
	}
	if err := table.Flush(); err != nil {
		return err
	}
	_, err := io.WriteString(out, notes.String())
	return err
}

func formatPair(costs []Cost, figure func(Cost) float64) string {
	var texts []string
	for _, cost := range costs {
		text := "failed"
		if cost.Error == "" {
			text = fmt.Sprintf("%.0f", figure(cost))
		}
		texts = append(texts, text)
	}
	return cmp.Or(strings.Join(texts, "/"), "-")
}

func firstError(costs []Cost) (message string) {
	for _, cost := range costs {
		message = cmp.Or(message, cost.Error)
	}
	return message
}
