package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/job/spreadsheet"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// usagePrinter prints a usage report.
type usagePrinter struct {
	request *apiv1.GetUsageReportRequest
	answer  *apiv1.GetUsageReportResponse
	zone    *time.Location
}

func (p usagePrinter) formatTime(t *timestamppb.Timestamp, layout string) string {
	return t.AsTime().In(p.zone).Format(layout)
}

// groupCells returns those of the two cells that the report is grouped by.
func (p usagePrinter) groupCells(account, user string) []string {
	var cells []string
	if p.request.ByAccount {
		cells = append(cells, account)
	}
	if p.request.ByUser {
		cells = append(cells, user)
	}
	return cells
}

// writeCSV writes no total, so that a spreadsheet can add up the columns.
func (p usagePrinter) writeCSV(w io.Writer) error {
	rows := [][]string{slices.Concat([]string{"start", "end"}, p.groupCells("account", "user"),
		[]string{"jobs", "gpu_hours", "useful_gpu_hours", "lost_gpu_hours", "cpu_hours", "goodput"})}
	for _, r := range p.answer.Rows {
		cells := []string{p.formatTime(r.StartTime, time.RFC3339), p.formatTime(r.EndTime, time.RFC3339)}
		cells = append(cells, p.groupCells(r.Account, r.User)...)
		cells = append(cells, fmt.Sprint(r.Jobs))
		for _, number := range []float64{r.GpuHours, r.UsefulGpuHours, r.LostGpuHours, r.CpuHours, r.Goodput} {
			cells = append(cells, fmt.Sprintf("%.6f", number))
		}
		rows = append(rows, cells)
	}
	return spreadsheet.WriteCSV(w, rows)
}

func (p usagePrinter) writeTable(w io.Writer, colour bool) {
	const minutes = "2006-01-02T15:04"
	total := p.answer.Total
	fmt.Fprintf(w, "Usage from %s to %s (%s)\n", p.formatTime(total.GetStartTime(), minutes), p.formatTime(total.GetEndTime(), minutes), p.answer.TimeZone)

	labels := p.labelCells("PERIOD", "ACCOUNT", "USER")
	t := table{header: slices.Concat(labels, []string{"JOBS", "GPU HOURS", "USEFUL", "LOST", "CPU HOURS", "GOODPUT"}), right: map[int]bool{}}
	for column := len(labels); column < len(t.header); column++ {
		t.right[column] = true
	}
	for _, r := range p.answer.Rows {
		t.add(append(p.labelCells(p.periodName(r), cmp.Or(r.Account, "(none)"), r.User), usageFigures(r)...)...)
	}
	if len(labels) > 0 {
		totalLabels := make([]string, len(labels))
		totalLabels[0] = "TOTAL"
		t.add(append(totalLabels, usageFigures(total)...)...)
	}
	t.write(w, colour)
}

// labelCells is groupCells with the period in front, if the report has periods.
func (p usagePrinter) labelCells(period, account, user string) []string {
	if p.request.Period == apiv1.UsagePeriod_USAGE_PERIOD_UNSPECIFIED {
		return p.groupCells(account, user)
	}
	return append([]string{period}, p.groupCells(account, user)...)
}

func (p usagePrinter) periodName(r *apiv1.UsageRow) string {
	if p.request.Period == apiv1.UsagePeriod_USAGE_PERIOD_MONTH {
		return p.formatTime(r.StartTime, "2006-01")
	}
	return p.formatTime(r.StartTime, time.DateOnly)
}

func usageFigures(r *apiv1.UsageRow) []string {
	cells := []string{fmt.Sprint(r.GetJobs())}
	for _, hours := range []float64{r.GetGpuHours(), r.GetUsefulGpuHours(), r.GetLostGpuHours(), r.GetCpuHours()} {
		cells = append(cells, fmt.Sprintf("%.1f", hours))
	}
	return append(cells, fmt.Sprintf("%.1f %%", 100*r.GetGoodput()))
}
