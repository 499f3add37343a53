package reports

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/job/spreadsheet"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/timeflag"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// usageOptions are the flags of `muster usage`.
type usageOptions struct {
	from, to, zone                   string
	by, accounts, users, partitions  []string
	csv, reservations, exactAccounts bool
}

// UsageCommand is `muster usage`.
func UsageCommand(a *cli.App) *cobra.Command {
	var o usageOptions
	c := &cobra.Command{
		Use: "usage", Short: "Report GPU-hours and goodput by account, user, partition and period", Args: cli.NoArguments,
		Long: `Report the GPU-hours and the goodput of running, finished and archived jobs. A job counts with the part of its time
that lies in each period. CPU hours are those of jobs without GPUs.

A time is 12h (that long ago), 2026-03 or 2026-03-01 (its first instant), 2026-03-01T08:00, or RFC 3339 with an offset.
Weeks begin on Monday.`,
		Example: "  muster usage\n  muster usage --from 2026-01 --to 2026-04 --by month,account --timezone Europe/Berlin --csv",
		RunE: func(c *cobra.Command, _ []string) error {
			if o.csv && a.JSON {
				return cli.Usagef("choose either --csv or --json")
			}
			zone, err := time.LoadLocation(o.zone)
			if err != nil || o.zone == "Local" {
				return cli.Usagef("--timezone: unknown time zone %q: use an IANA name such as Europe/Berlin (package tzdata has them)", o.zone)
			}
			request, err := o.request(time.Now().In(zone))
			if err != nil {
				return err
			}
			return a.WithClient(c.Context(), func(api *client.Client) error {
				if o.reservations {
					return reportReservations(c.Context(), a, api, request, zone, o.csv)
				}
				answer, err := api.Usage().GetUsageReport(c.Context(), request)
				if err != nil {
					return err
				}
				if answer.Restricted {
					fmt.Fprintln(a.ErrOut, "Jobs are private on this cluster: the report covers only those that you may see.")
				}
				printer := usagePrinter{request: request, answer: answer, zone: zone}
				switch {
				case a.JSON:
					return a.PrintJSON(answer)
				case o.csv:
					return printer.writeCSV(a.Out)
				}
				printer.writeTable(a.Out, a.Colour)
				return nil
			})
		},
	}
	flags := c.Flags()
	flags.StringVar(&o.from, "from", "", "start `time`, inclusive (default: the start of this month)")
	flags.StringVar(&o.to, "to", "", "end `time`, exclusive (default: now)")
	flags.StringSliceVar(&o.by, "by", []string{"account"}, "`groups`: account, user, partition, name (of the job), and one of day, week and month")
	flags.StringVar(&o.zone, "timezone", "UTC", "IANA time `zone` of times and periods")
	flags.StringSliceVarP(&o.accounts, "account", "A", nil, "only jobs of these `accounts` and their sub-accounts")
	flags.BoolVar(&o.exactAccounts, "no-subaccounts", false, "with --account: leave out the sub-accounts")
	flags.StringSliceVarP(&o.users, "user", "u", nil, "only jobs of these `users`")
	flags.StringSliceVarP(&o.partitions, "partition", "p", nil, "only jobs of these `partitions`")
	flags.BoolVar(&o.csv, "csv", false, "print CSV that is safe to open in a spreadsheet")
	flags.BoolVar(&o.reservations, "reservations", false, "report how much of each reservation was used, lent and idle, in whole days of UTC")
	for _, name := range []string{"by", "account", "user", "partition"} {
		c.MarkFlagsMutuallyExclusive("reservations", name)
	}
	return c
}

var usagePeriods = map[string]apiv1.UsagePeriod{
	"day":   apiv1.UsagePeriod_USAGE_PERIOD_DAY,
	"week":  apiv1.UsagePeriod_USAGE_PERIOD_WEEK,
	"month": apiv1.UsagePeriod_USAGE_PERIOD_MONTH,
}

// request translates the flags; now is in the report's time zone.
func (o usageOptions) request(now time.Time) (*apiv1.GetUsageReportRequest, error) {
	request := &apiv1.GetUsageReportRequest{TimeZone: now.Location().String(), Accounts: o.accounts, Users: o.users, Partitions: o.partitions}
	request.WithSubaccounts = len(o.accounts) > 0 && !o.exactAccounts
	var err error
	request.StartTime, err = timeflag.Parse("--from", cmp.Or(o.from, now.Format("2006-01")), now)
	if err != nil {
		return nil, err
	}
	request.EndTime, err = timeflag.Parse("--to", o.to, now)
	if err != nil {
		return nil, err
	}
	for _, group := range o.by {
		period, isPeriod := usagePeriods[group]
		switch {
		case group == "account":
			request.ByAccount = true
		case group == "user":
			request.ByUser = true
		case group == "partition":
			request.ByPartition = true
		case group == "name":
			request.ByName = true
		case !isPeriod:
			return nil, cli.Usagef("--by: unknown group %q: use account, user, partition, name, day, week or month", group)
		case request.Period != apiv1.UsagePeriod_USAGE_PERIOD_UNSPECIFIED:
			return nil, cli.Usagef("--by takes only one of day, week and month")
		default:
			request.Period = period
		}
	}
	return request, nil
}

// usagePrinter prints a usage report.
type usagePrinter struct {
	request *apiv1.GetUsageReportRequest
	answer  *apiv1.GetUsageReportResponse
	zone    *time.Location
}

func (p usagePrinter) formatTime(t *timestamppb.Timestamp, layout string) string {
	return t.AsTime().In(p.zone).Format(layout)
}

// groupCells returns those of the cells that the report is grouped by.
func (p usagePrinter) groupCells(partition, account, user, name string) []string {
	var cells []string
	if p.request.ByPartition {
		cells = append(cells, partition)
	}
	if p.request.ByAccount {
		cells = append(cells, account)
	}
	if p.request.ByUser {
		cells = append(cells, user)
	}
	if p.request.ByName {
		cells = append(cells, name)
	}
	return cells
}

// writeCSV writes no total, so that a spreadsheet can add up the columns.
func (p usagePrinter) writeCSV(w io.Writer) error {
	rows := [][]string{slices.Concat([]string{"start", "end"}, p.groupCells("partition", "account", "user", "name"),
		[]string{"jobs", "gpu_hours", "useful_gpu_hours", "lost_gpu_hours", "cpu_hours", "goodput", "gpu_utilization", "max_gpu_memory_mb", "gpu_energy_kwh"})}
	for _, r := range p.answer.Rows {
		cells := []string{p.formatTime(r.StartTime, time.RFC3339), p.formatTime(r.EndTime, time.RFC3339)}
		cells = append(cells, p.groupCells(r.Partition, r.Account, r.User, r.Name)...)
		cells = append(cells, fmt.Sprint(r.Jobs))
		for _, number := range []float64{r.GpuHours, r.UsefulGpuHours, r.LostGpuHours, r.CpuHours, r.Goodput} {
			cells = append(cells, fmt.Sprintf("%.6f", number))
		}
		measured := make([]string, 3)
		if r.GpuUtilization != nil {
			measured[0] = fmt.Sprintf("%.6f", *r.GpuUtilization)
		}
		if hasGPUReadings(r) {
			measured[1], measured[2] = fmt.Sprint(r.MaxGpuMemoryMb), fmt.Sprintf("%.6f", r.GpuEnergyKwh)
		}
		rows = append(rows, append(cells, measured...))
	}
	return spreadsheet.WriteCSV(w, rows)
}

func (p usagePrinter) writeTable(w io.Writer, colour bool) {
	const minutes = "2006-01-02T15:04"
	total := p.answer.Total
	fmt.Fprintf(w, "Usage from %s to %s (%s)\n", p.formatTime(total.GetStartTime(), minutes), p.formatTime(total.GetEndTime(), minutes), p.answer.TimeZone)

	labels := p.labelCells("PERIOD", "PARTITION", "ACCOUNT", "USER", "NAME")
	t := cli.Table{Header: slices.Concat(labels, []string{"JOBS", "GPU HOURS", "USEFUL", "LOST", "CPU HOURS", "GOODPUT"}), Right: map[int]bool{}}
	if hasGPUReadings(total) {
		t.Header = append(t.Header, "GPU UTIL", "PEAK GIB", "GPU KWH")
	}
	for column := len(labels); column < len(t.Header); column++ {
		t.Right[column] = true
	}
	for _, r := range p.answer.Rows {
		t.Add(append(p.labelCells(p.periodName(r), r.Partition, cmp.Or(r.Account, "(none)"), r.User, r.Name), p.figureCells(r)...)...)
	}
	if len(labels) > 0 {
		totalLabels := make([]string, len(labels))
		totalLabels[0] = "TOTAL"
		t.Add(append(totalLabels, p.figureCells(total)...)...)
	}
	t.Write(w, colour)
}

// labelCells is groupCells with the period in front, if the report has periods.
func (p usagePrinter) labelCells(period, partition, account, user, name string) []string {
	if p.request.Period == apiv1.UsagePeriod_USAGE_PERIOD_UNSPECIFIED {
		return p.groupCells(partition, account, user, name)
	}
	return append([]string{period}, p.groupCells(partition, account, user, name)...)
}

func (p usagePrinter) periodName(r *apiv1.UsageRow) string {
	if p.request.Period == apiv1.UsagePeriod_USAGE_PERIOD_MONTH {
		return p.formatTime(r.StartTime, "2006-01")
	}
	return p.formatTime(r.StartTime, time.DateOnly)
}

func hasGPUReadings(r *apiv1.UsageRow) bool {
	return r != nil && (r.GpuUtilization != nil || r.MaxGpuMemoryMb > 0 || r.GpuEnergyKwh > 0)
}

// figureCells has the GPUs' readings only if some row of the report has any.
func (p usagePrinter) figureCells(r *apiv1.UsageRow) []string {
	cells := []string{fmt.Sprint(r.GetJobs())}
	for _, hours := range []float64{r.GetGpuHours(), r.GetUsefulGpuHours(), r.GetLostGpuHours(), r.GetCpuHours()} {
		cells = append(cells, fmt.Sprintf("%.1f", hours))
	}
	cells = append(cells, fmt.Sprintf("%.1f %%", 100*r.GetGoodput()))
	if !hasGPUReadings(p.answer.Total) {
		return cells
	}
	measured := []string{"-", "-", "-"}
	if r.GpuUtilization != nil {
		measured[0] = fmt.Sprintf("%.1f %%", 100*r.GetGpuUtilization())
	}
	if hasGPUReadings(r) {
		measured[1], measured[2] = fmt.Sprintf("%.1f", float64(r.MaxGpuMemoryMb)/1024), fmt.Sprintf("%.1f", r.GpuEnergyKwh)
	}
	return append(cells, measured...)
}
