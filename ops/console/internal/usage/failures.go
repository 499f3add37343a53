package usage

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
)

// maxFailureRows bounds a table, and maxJobLinks the jobs of one incident.
const maxFailureRows, maxJobLinks = 200, 8

var incidentBadges = map[apiv1.Incident_Kind]g.Node{
	apiv1.Incident_KIND_FAILURE:            ui.Badge(ui.Bad, "Failure"),
	apiv1.Incident_KIND_REPAIRED:           ui.Badge(ui.Good, "Repaired"),
	apiv1.Incident_KIND_NEEDS_PERSON:       ui.Badge(ui.Warning, "Needs a person"),
	apiv1.Incident_KIND_REPAIRED_BY_PERSON: ui.Badge(ui.Good, "Repaired by a person"),
}

func showFailures(r *page.Request) (page.Response, error) {
	p, err := parsePeriod(r.Query(), r.Clock)
	if err != nil {
		return page.Response{}, err
	}
	request := &apiv1.ListFailuresRequest{StartTime: timestamppb.New(p.start), EndTime: timestamppb.New(p.end)}
	report, err := apiv1connect.NewFailureServiceClient(r.API).ListFailures(r.Context(), request)
	if err != nil {
		return page.Response{}, err
	}
	isCut := report.StartTime.AsTime().After(p.start)
	return page.Response{Title: "Failures", Refresh: time.Minute, Body: g.Group{
		ui.Heading("Failures"),
		renderControls(ui.FailuresPath, p, r.Query()),
		g.If(isCut, ui.Notice(ui.Neutral, g.Text("Older incidents are no longer kept. The report begins at "), r.Clock.Time(report.StartTime), g.Text("."))),
		renderFailures(report, r.Clock),
	}}, nil
}

func renderFailures(report *apiv1.ListFailuresResponse, clock ui.Clock) g.Node {
	if len(report.Incidents)+len(report.Nodes) == 0 {
		return ui.Empty("No failures in this period")
	}
	sumColumns := func(name, related string, more ...ui.Column) []ui.Column {
		return append([]ui.Column{{Label: name}, {Label: "Failures", Numeric: true}, {Label: "Interruptions", Numeric: true},
			{Label: "Lost GPU-hours", Numeric: true}, {Label: related}, {Label: "Last failure"}}, more...)
	}
	sumCells := func(sum *apiv1.FailureSum) g.Node {
		return g.Group{ui.NumberCell(ui.Number(sum.Failures)), ui.NumberCell(ui.Number(sum.Jobs)), ui.NumberCell(formatLoss(sum.LostGpuS)),
			ui.TextCell(strings.Join(sum.Related, ", ")), h.Td(clock.Time(sum.LastTime))}
	}
	nodeRow := func(sum *apiv1.FailureSum) g.Node {
		badge := g.If(sum.NeedsPerson, g.Group{g.Text(" "), incidentBadges[apiv1.Incident_KIND_NEEDS_PERSON]})
		return h.Tr(h.Td(ui.NodeLink(sum.Name), badge), sumCells(sum), ui.NumberCell(ui.Number(sum.Repairs)))
	}
	causeRow := func(sum *apiv1.FailureSum) g.Node { return h.Tr(h.Td(ui.Code(sum.Name)), sumCells(sum)) }
	incidentRow := func(i *apiv1.Incident) g.Node {
		return h.Tr(h.Td(clock.Time(i.Time)), h.Td(incidentBadges[i.Kind]),
			h.Td(h.Class("usage-cause"), g.If(i.Cause != "", ui.Code(i.Cause)), g.Text(" "+i.Message)),
			h.Td(renderNodes(i.Nodes)), h.Td(renderJobs(i.JobIds)), ui.NumberCell(formatLoss(i.LostGpuS)))
	}
	return g.Group{
		ui.Tiles(
			ui.Tile{Label: "Failures", Value: ui.Number(report.Total.GetFailures())},
			ui.Tile{Label: "Interruptions of jobs", Value: ui.Number(report.Total.GetJobs())},
			ui.Tile{Label: "Lost GPU-hours", Value: formatLoss(report.Total.GetLostGpuS()), Tone: ui.Bad},
			ui.Tile{Label: "Automatic repairs", Value: ui.Number(report.Total.GetRepairs()), Tone: ui.Good}),
		renderList("By node, in the order to send back", sumColumns("Node", "Causes", ui.Column{Label: "Automatic repairs", Numeric: true}), report.Nodes, nodeRow),
		renderList("By cause", sumColumns("Cause", "Nodes"), report.Causes, causeRow),
		renderList("Incidents", []ui.Column{{Label: "Time"}, {Label: "Event"}, {Label: "Cause"}, {Label: "Nodes"}, {Label: "Jobs"},
			{Label: "Lost GPU-hours", Numeric: true}}, report.Incidents, incidentRow),
	}
}

func renderList[T *apiv1.FailureSum | *apiv1.Incident](title string, columns []ui.Column, items []T, renderRow func(T) g.Node) g.Node {
	shown := items[:min(len(items), maxFailureRows)]
	return g.If(len(items) > 0, ui.Section(title, ui.Table(columns, g.Map(shown, renderRow)),
		g.If(len(shown) < len(items), ui.Muted("Only the first "+ui.Number(len(shown))+" are shown. Choose a shorter period."))))
}

func formatLoss(gpuSeconds uint64) string { return formatHours(float64(gpuSeconds) / 3600) }

func renderNodes(names []string) g.Node {
	if len(names) == 1 {
		return ui.NodeLink(names[0])
	}
	return g.Text(notation.Fold(names))
}

func renderJobs(ids []uint32) (links g.Group) {
	for _, id := range ids[:min(len(ids), maxJobLinks)] {
		links = append(links, ui.JobLinkOrPrivate(id), g.Text(" "))
	}
	return append(links, g.If(len(ids) > maxJobLinks, ui.Muted("and "+ui.Number(len(ids)-maxJobLinks)+" more")))
}
