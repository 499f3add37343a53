package reports

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/timeflag"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// The API's default period, and the most incidents or nodes that it lists.
const (
	defaultFailurePeriod = 7 * 24 * time.Hour
	maxFailureRows       = 1000
)

var failureTables = map[string]func(*apiv1.ListFailuresResponse) cli.Table{"incident": incidentTable, "node": nodeTable, "cause": causeTable}

// FailuresCommand is `muster failures`.
func FailuresCommand(a *cli.App) *cobra.Command {
	var from, to, by string
	c := &cobra.Command{
		Use: "failures [NODE…]", Short: "Report failures and repairs by incident, node or cause, with the GPU-hours lost",
		Long: `Report the failures and repairs of a period. With --by node, the nodes to send back come first.

A time is 12h (that long ago), 2026-03-01 or 2026-03-01T08:00 (local time), or RFC 3339 with an offset.`,
		Example: "  muster failures --from 12h\n  muster failures --from 2026-03 --by node",
		RunE: cli.OnHosts(func(ctx context.Context, names []string) (err error) {
			table, request := failureTables[by], &apiv1.ListFailuresRequest{Nodes: names}
			if table == nil {
				return cli.Usagef("--by=%s: use incident, node or cause", by)
			}
			if request.StartTime, err = timeflag.Parse("--from", from, time.Now()); err != nil {
				return err
			}
			if request.EndTime, err = timeflag.Parse("--to", to, time.Now()); err != nil {
				return err
			}
			return a.WithClient(ctx, func(api *client.Client) error {
				report, err := api.Failures().ListFailures(ctx, request)
				if err != nil {
					return err
				}
				for _, gap := range describeGaps(request, report, by) {
					fmt.Fprintln(a.ErrOut, "muster: "+gap)
				}
				switch {
				case a.JSON:
					return a.PrintJSON(report)
				case len(report.Incidents) > 0:
					rows := table(report)
					rows.Write(a.Out, a.Colour)
					fmt.Fprintln(a.Out)
				}
				fmt.Fprintf(a.Out, "From %s to %s: failures %d, interruptions of jobs %d, GPU-hours lost %s, automatic repairs %d\n",
					describe.Timestamp(report.StartTime), describe.Timestamp(report.EndTime), report.Total.Failures, report.Total.Jobs,
					describe.GPUHours(report.Total.LostGpuS), report.Total.Repairs)
				return nil
			})
		}),
	}
	c.Flags().StringVar(&from, "from", "", "start `time`, inclusive (default: 7 days before the end)")
	c.Flags().StringVar(&to, "to", "", "end `time`, exclusive (default: now)")
	c.Flags().StringVar(&by, "by", "incident", "`rows`: incident, node or cause")
	return c
}

// describeGaps says what a report lacks of the requested period and rows.
func describeGaps(request *apiv1.ListFailuresRequest, report *apiv1.ListFailuresResponse, by string) (gaps []string) {
	start := report.EndTime.AsTime().Add(-defaultFailurePeriod)
	if request.StartTime != nil {
		start = request.StartTime.AsTime()
	}
	if report.StartTime.AsTime().After(start) {
		gaps = append(gaps, "records before "+describe.Timestamp(report.StartTime)+" are no longer kept, so the rows and totals lack them")
	}
	if by == "incident" && len(report.Incidents) == maxFailureRows || by == "node" && len(report.Nodes) == maxFailureRows {
		gaps = append(gaps, fmt.Sprintf("only the first %d rows are listed, but the totals count all; name nodes or a shorter period", maxFailureRows))
	}
	return gaps
}

var incidentWords = map[apiv1.Incident_Kind]string{
	apiv1.Incident_KIND_FAILURE: "failure", apiv1.Incident_KIND_REPAIRED: "repaired", apiv1.Incident_KIND_NEEDS_PERSON: "needs a person",
	apiv1.Incident_KIND_REPAIRED_BY_PERSON: "repaired by hand",
}

func incidentTable(report *apiv1.ListFailuresResponse) cli.Table {
	t := cli.Table{Header: []string{"TIME", "EVENT", "NODES", "CAUSE", "JOBS", "GPU-HOURS", "DETAILS"}, Right: map[int]bool{5: true}}
	for _, i := range report.Incidents {
		var jobs []string
		for _, id := range i.JobIds {
			if jobs = append(jobs, fmt.Sprint(id)); id == 0 {
				jobs[len(jobs)-1] = "private"
			}
		}
		lost := ""
		if len(jobs) > 0 {
			lost = describe.GPUHours(i.LostGpuS)
		}
		notation.Sort(i.Nodes)
		t.Add(describe.Timestamp(i.Time), incidentWords[i.Kind], notation.Fold(i.Nodes), i.Cause, strings.Join(jobs, ","), lost, notation.Printable(i.Message))
	}
	return t
}

func sumTable(sums []*apiv1.FailureSum, name, related string) cli.Table {
	t := cli.Table{
		Header: []string{name, "FAILURES", "JOBS", "GPU-HOURS", "REPAIRS", "LAST FAILURE", related},
		Right:  map[int]bool{1: true, 2: true, 3: true, 4: true},
	}
	for _, s := range sums {
		about := strings.Join(s.Related, ", ")
		if s.NeedsPerson {
			about += " (needs a person)"
		}
		t.Add(s.Name, fmt.Sprint(s.Failures), fmt.Sprint(s.Jobs), describe.GPUHours(s.LostGpuS),
			fmt.Sprint(s.Repairs), describe.Timestamp(s.LastTime), about)
	}
	return t
}

func nodeTable(report *apiv1.ListFailuresResponse) cli.Table {
	return sumTable(report.Nodes, "NODE", "CAUSES")
}

func causeTable(report *apiv1.ListFailuresResponse) cli.Table {
	return sumTable(report.Causes, "CAUSE", "NODES")
}
