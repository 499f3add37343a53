package bench

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// measureUsage times a usage report by day, account and user: over the whole history, and beside it over one day.
func (h *historyRun) measureUsage(ctx context.Context) error {
	middle := h.endOf(h.stored / 2)
	day, err := h.timeUsage(ctx, middle.Add(-12*time.Hour), middle.Add(12*time.Hour), 1)
	if err != nil {
		return err
	}
	all, err := h.timeUsage(ctx, h.endOf(0).Add(-time.Hour), h.lastEnd, h.stored)
	if err != nil {
		return err
	}
	h.tell("usage_day", "s", day...)
	h.tell("usage_all", "s", all...)
	return nil
}

func (h *historyRun) timeUsage(ctx context.Context, start, end time.Time, minJobs int) (seconds []float64, err error) {
	request := &apiv1.GetUsageReportRequest{
		StartTime: timestamppb.New(start), EndTime: timestamppb.New(end), Period: apiv1.UsagePeriod_USAGE_PERIOD_DAY, ByAccount: true, ByUser: true,
	}
	for range h.Repeat {
		began := time.Now()
		report, err := h.api.Usage().GetUsageReport(ctx, request)
		if err != nil {
			return nil, err
		}
		if jobs := int(report.Total.GetJobs()); jobs < minJobs {
			return nil, fmt.Errorf("the usage report has %d jobs, and should have at least %d", jobs, minJobs)
		}
		seconds = append(seconds, time.Since(began).Seconds())
	}
	return seconds, nil
}
