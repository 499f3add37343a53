package usage

import (
	_ "embed"
	"net/url"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

//go:embed usage.css
var stylesheet string

// Area returns the pages.
func Area() page.Area {
	routes := []page.Route{{Pattern: "GET " + ui.UsagePath, Serve: showUsage}, {Pattern: "GET " + ui.FailuresPath, Serve: showFailures}}
	return page.Area{Routes: routes, Stylesheet: stylesheet}
}

func showUsage(r *page.Request) (page.Response, error) {
	query := r.Query()
	p, err := parsePeriod(query, r.Clock)
	if err != nil {
		return page.Response{}, err
	}
	// One report by day, account and user could exceed the API's limit on rows, and would count a job once for each day.
	reports := apiv1connect.NewUsageServiceClient(r.API)
	request := newRequest(p, query)
	request.ByAccount, request.ByUser = true, true
	byOwner, err := reports.GetUsageReport(r.Context(), request)
	if err != nil {
		return page.Response{}, err
	}
	request = newRequest(p, query)
	request.Period = apiv1.UsagePeriod_USAGE_PERIOD_DAY
	byDay, err := reports.GetUsageReport(r.Context(), request)
	if err != nil {
		return page.Response{}, err
	}
	tree, err := apiv1connect.NewAccountServiceClient(r.API).ListShares(r.Context(), &apiv1.ListSharesRequest{Accounts: request.Accounts, Users: request.Users})
	if err != nil {
		return page.Response{}, err
	}
	body := g.Group{
		ui.Heading("Usage"),
		renderControls(ui.UsagePath, p, query, ui.TextField("Account", "account", query.Get("account")), ui.TextField("User", "user", query.Get("user"))),
		g.If(byOwner.Restricted, ui.Notice(ui.Neutral, g.Text("Jobs are private on this cluster. The hours cover only the jobs that you may see."))),
		renderReports(p, byOwner, byDay, query),
		ui.Section("Fair share", h.ID("shares"), renderShares(tree.Shares, r.Viewer.Name, query)),
	}
	return page.Response{Title: "Usage", Body: body, Refresh: time.Minute}, nil
}

func newRequest(p period, query url.Values) *apiv1.GetUsageReportRequest {
	request := &apiv1.GetUsageReportRequest{StartTime: timestamppb.New(p.start), EndTime: timestamppb.New(p.end), TimeZone: p.start.Location().String()}
	if account := query.Get("account"); account != "" {
		request.Accounts, request.WithSubaccounts = []string{account}, true
	}
	if user := query.Get("user"); user != "" {
		request.Users = []string{user}
	}
	return request
}

func renderReports(p period, byOwner, byDay *apiv1.GetUsageReportResponse, query url.Values) g.Node {
	total := byOwner.Total
	if total.GetJobs() == 0 {
		return ui.Empty("No usage in this period",
			g.Text("Choose a longer period or fewer filters, or run a job: "), ui.Code("srun --gpus=1 sleep 60"))
	}
	return g.Group{
		ui.Tiles(
			ui.Tile{Label: "GPU-hours", Value: formatHours(total.GpuHours), Note: "allocated"},
			ui.Tile{Label: "Useful", Value: formatHours(total.UsefulGpuHours), Note: ui.Percent(total.UsefulGpuHours, total.GpuHours), Tone: ui.Good},
			ui.Tile{Label: "Lost", Value: formatHours(total.LostGpuHours), Note: ui.Percent(total.LostGpuHours, total.GpuHours), Tone: ui.Bad},
			ui.Tile{Label: "CPU-hours", Value: formatHours(total.CpuHours), Note: "of jobs without GPUs"},
			ui.Tile{Label: "Jobs", Value: ui.Number(total.Jobs), Note: "with an allocation"}),
		g.If(total.GpuHours > 0, ui.Section("GPU-hours by day", h.ID("days"), renderChart(p, byDay.Rows), ui.Legend(splitHours(total)))),
		ui.Columns(
			ui.Section("By account", h.ID("accounts"), renderGroups("account", sumBy(byOwner.Rows, (*apiv1.UsageRow).GetAccount), query)),
			ui.Section("By user", h.ID("users"), renderGroups("user", sumBy(byOwner.Rows, (*apiv1.UsageRow).GetUser), query))),
	}
}
