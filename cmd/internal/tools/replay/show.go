package replay

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/tools/plot"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched/simulate"
)

func units(r *simulate.Report) string { return strings.ToUpper(string(r.Unit)) + "s" }

// Facts are a report as lines of a name and a value.
func Facts(r *simulate.Report) [][2]string {
	spread := func(s simulate.Spread, show func(float64) string) string {
		return fmt.Sprintf("%s on average; median %s, 95th percentile %s, longest %s", show(s.Mean), show(s.Median), show(s.P95), show(s.Max))
	}
	plain := func(v float64) string { return strconv.FormatFloat(v, 'f', 2, 64) }
	facts := [][2]string{
		{"cluster", fmt.Sprintf("%s: %d nodes, %d %s", r.Cluster, r.Nodes, r.Units, units(r))},
		{"jobs", fmt.Sprintf("%d within %s", r.Jobs, seconds(r.SpanS))},
		{"wait", spread(r.WaitS, seconds)},
	}
	facts = append(facts, poolFacts(r)...)
	facts = append(facts, [][2]string{
		{"bounded slowdown", spread(r.Slowdown, plain)},
		{"utilisation", percent(r.Utilisation)},
		{"fragmentation", percent(r.Fragmentation) + " of what was free while jobs waited was on partly used nodes"},
		{"fairness", plain(r.Fairness) + " (1: all users were slowed down alike)"},
	}...)
	if r.Refused > 0 {
		facts = append(facts, [2]string{"refused", fmt.Sprintf("%d jobs; most of them: %s", r.Refused, r.Refusals[0].Sentence)})
	}
	if r.Preemptions > 0 {
		facts = append(facts, [2]string{"preemptions", strconv.Itoa(r.Preemptions)})
	}
	if r.NodeFailures > 0 {
		facts = append(facts, [2]string{"failures", fmt.Sprintf("%d nodes died and ended %d attempts", r.NodeFailures, r.Interrupted)},
			[2]string{"goodput", fmt.Sprintf("%s of the time of %s was useful; %.0f hours were recomputed", percent(r.Goodput.Effective), units(r), r.Goodput.Recomputed)})
	}
	for _, name := range []string{"easy", "easy_exact", "fcfs"} {
		if t, ok := r.Textbook[name]; ok {
			facts = append(facts, [2]string{"textbook " + name, fmt.Sprintf("wait %s, bounded slowdown %s, utilisation %s", seconds(t.WaitS.Mean), plain(t.Slowdown.Mean), percent(t.Utilisation))})
		}
	}
	for _, note := range r.Notes {
		facts = append(facts, [2]string{"note", note})
	}
	return facts
}

// Size of the chart of nodes, and how much time it shows at least.
const (
	chartRows, chartColumns = 64, 330
	chartWindow             = 3 * 24 * time.Hour
)

// draw writes the page and the picture.
func (o *Options) draw(cfg *simulate.Config, result *simulate.Result, r *simulate.Report) error {
	if o.Page == "" && o.Picture == "" {
		return nil
	}
	used, waits := make([]plot.Point, 0, len(r.Curve)), make([]plot.Point, 0, len(r.Curve))
	for _, s := range r.Curve {
		used, waits = append(used, plot.Point{X: s.AtS, Y: s.Used}), append(waits, plot.Point{X: s.AtS, Y: s.Waiting})
	}
	from, to := result.Busiest(cmp.Or(o.Window, chartWindow))
	panels := []plot.Panel{
		{Title: units(r) + " in use", Points: used, Top: 1, Percent: true, Right: r.SpanS},
		{Title: "pending jobs", Points: waits, Right: r.SpanS},
		{Title: fmt.Sprintf("jobs on %d %s at the peak of the queue (one colour per job)", r.Units, units(r)),
			Cells: result.Chart(cfg.Cluster, r.Unit, from, to, chartRows, chartColumns), Left: from.Seconds(), Right: to.Seconds()},
	}
	if r.NodeHours != nil {
		var machines []plot.Point
		for _, s := range r.Curve {
			machines = append(machines, plot.Point{X: s.AtS, Y: s.Machines})
		}
		panels = slices.Insert(panels, 1, plot.Panel{Title: "machines of pools", Points: machines, Right: r.SpanS})
	}
	picture := plot.Picture(panels)
	if o.Picture != "" {
		if err := os.WriteFile(o.Picture, []byte(picture), 0o644); err != nil {
			return fmt.Errorf("write the picture: %w", err)
		}
	}
	if o.Page != "" {
		if err := os.WriteFile(o.Page, []byte(plot.Page("Simulation of "+r.Cluster, append(Facts(r), idleTimeFacts(r)...), picture)), 0o644); err != nil {
			return fmt.Errorf("write the page: %w", err)
		}
	}
	return nil
}

// WriteRecordedWaits puts the real waits beside the simulated ones, if the trace has them.
func WriteRecordedWaits(out io.Writer, r *simulate.Report) error {
	if len(r.Recorded) == 0 {
		return nil
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nPARTITION\tJOBS\tMEAN WAIT: REAL\tSIMULATED\tMEDIAN: REAL\tSIMULATED\t95TH PERCENTILE: REAL\tSIMULATED")
	for _, row := range r.Recorded {
		fmt.Fprintf(table, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\n", cmp.Or(notation.Printable(row.Queue), "(all)"), row.Jobs, seconds(row.RealS.Mean), seconds(row.SimulatedS.Mean),
			seconds(row.RealS.Median), seconds(row.SimulatedS.Median), seconds(row.RealS.P95), seconds(row.SimulatedS.P95))
	}
	return table.Flush()
}
