package jobquery

import (
	"cmp"
	"context"
	"errors"
	"time"
	_ "time/tzdata" // Every controller must know every zone, whatever its host has installed.

	"github.com/muster-hpc/muster/checkpoint/usage"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
	"github.com/muster-hpc/muster/rpc/server/internal/usagescan"
)

// maxUsageReports bounds the reports that a controller works on at once: each takes a core for up to several seconds.
const maxUsageReports = 2

// usageService is apiv1connect.UsageServiceHandler.
type usageService struct {
	*Service
	reports *rpc.Slots
}

// GetUsageReport adds up the jobs of one view and of the history store.
func (s usageService) GetUsageReport(ctx context.Context, request *apiv1.GetUsageReportRequest) (*apiv1.GetUsageReportResponse, error) {
	err := cmp.Or(intake.CheckCount("accounts", len(request.Accounts), intake.MaxNames), intake.CheckCount("users", len(request.Users), intake.MaxNames),
		intake.CheckCount("partitions", len(request.Partitions), intake.MaxNames))
	if err != nil {
		return nil, err
	}
	layout, err := usageLayout(request, clustertime.Now())
	if err != nil {
		return nil, err
	}
	report, err := usage.NewReport(layout)
	if err != nil {
		return nil, intake.Malformed("period", "%v", err)
	}
	release, err := s.reports.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	view, err := s.core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	history, err := s.archived.Store(ctx, view)
	if err != nil {
		return nil, err
	}
	scan := usagescan.Scan{
		View: view, History: history, Caller: rpc.PrincipalOf(ctx),
		Accounts: request.Accounts, Users: request.Users, Partitions: request.Partitions,
		ByPartition: request.ByPartition, ByName: request.ByName,
	}
	if request.WithSubaccounts {
		scan.Accounts = view.WithSubaccounts(request.Accounts)
	}
	err = scan.Fill(ctx, report)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, usage.ErrTooManyRows):
		return nil, intake.Malformed("period", "%v", err)
	case err != nil:
		return nil, s.archived.Translate(err)
	}
	return &apiv1.GetUsageReportResponse{
		Rows: report.Rows(), Total: report.Total(), TimeZone: layout.Zone.String(), Restricted: scan.IsRestricted(), Info: s.core.ReadInfo(view),
		PartitionsApplied: scan.NeedsPartitions(), NamesApplied: request.ByName, SubaccountsApplied: request.WithSubaccounts,
	}, nil
}

func usageLayout(request *apiv1.GetUsageReportRequest, now time.Time) (usage.Layout, error) {
	zone, err := time.LoadLocation(request.TimeZone)
	switch {
	case err != nil || zone.String() == "Local":
		return usage.Layout{}, intake.Malformed("time_zone", "unknown time zone %.64q: use an IANA name such as Europe/Berlin", request.TimeZone)
	case !request.StartTime.IsValid():
		return usage.Layout{}, intake.Malformed("start_time", "the report needs a valid start_time")
	case request.EndTime != nil && !request.EndTime.IsValid():
		return usage.Layout{}, intake.Malformed("end_time", "end_time is not a valid time; leave it out for a report until now")
	}
	layout := usage.Layout{
		Start: request.StartTime.AsTime(), End: now, Period: request.Period, Zone: zone, ByAccount: request.ByAccount, ByUser: request.ByUser,
		ByPartition: request.ByPartition, ByName: request.ByName,
	}
	if request.EndTime != nil {
		layout.End = request.EndTime.AsTime()
	}
	return layout, nil
}
