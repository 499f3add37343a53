package schedule

import (
	"cmp"
	_ "embed"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

//go:embed schedule.css
var stylesheet string

const (
	day = 24 * time.Hour
	// refresh is longer than on other pages, because each request asks the leader's planner.
	refresh = 10 * time.Second
	// pastShare is the fraction of the range that is shown before now, as its inverse.
	pastShare = 16
	// maxReservations bounds the page: an hourly reservation has 720 bars in 30 days.
	maxReservations = 200
)

// timeRange is a choice of how far the timeline looks ahead.
type timeRange struct {
	name, label string
	length      time.Duration
}

const defaultRange = "7d"

var ranges = []timeRange{{"6h", "6 hours", 6 * time.Hour}, {"24h", "24 hours", day}, {"7d", "7 days", 7 * day}, {"30d", "30 days", 30 * day}}

// Area returns the page.
func Area() page.Area {
	return page.Area{Routes: []page.Route{{Pattern: "GET " + ui.ReservationsPath, Serve: showSchedule}}, Stylesheet: stylesheet}
}

func showSchedule(r *page.Request) (page.Response, error) {
	chosen, err := parseRange(r.Query().Get("range"))
	if err != nil {
		return page.Response{}, err
	}
	request := &apiv1.ListReservationsRequest{UsageStartTime: timestamppb.New(r.Clock.Now.Add(-usageDays * day))}
	listed, err := apiv1connect.NewReservationServiceClient(r.API).ListReservations(r.Context(), request)
	if err != nil {
		return page.Response{}, err
	}
	// Only the leader's planner knows the starts. The reservations are of use without them.
	jobs, err := loadPlannedJobs(r)
	planned := renderPlannedJobs(jobs, r.Clock)
	if err != nil {
		planned = ui.Notice(ui.Warning, g.Text("Planned starts are unavailable: "+errdetail.Sentence(err)))
	}
	reservations := listed.Reservations[:min(len(listed.Reservations), maxReservations)]
	// Whole minutes keep the page unchanged between most updates.
	now := r.Clock.Now.Truncate(time.Minute)
	axis := ui.Axis{From: now.Add(-chosen.length / pastShare), To: now.Add(chosen.length), Zone: r.Clock.Zone}
	lanes := slices.Concat(reservationLanes(reservations, axis), jobLanes(jobs, axis))
	body := g.Group{
		ui.Heading("Reservations"),
		g.If(len(reservations)+len(jobs) > 0, ui.Section("Timeline", h.ID("timeline"), renderRanges(chosen), renderTimeline(lanes, axis, now, r.Clock))),
		ui.Section("Advance reservations", h.ID("reservations"), renderReservations(reservations, len(listed.Reservations), r.Clock)),
		g.If(len(listed.Usage) > 0, renderUsage(listed.Usage)),
		ui.Section("Planned starts", h.ID("planned"), planned),
	}
	return page.Response{Title: "Reservations", Body: body, Refresh: refresh}, nil
}

func parseRange(name string) (timeRange, error) {
	name = cmp.Or(name, defaultRange)
	i := slices.IndexFunc(ranges, func(r timeRange) bool { return r.name == name })
	if i < 0 {
		return timeRange{}, page.BadRequest("unknown range: use 6h, 24h, 7d or 30d")
	}
	return ranges[i], nil
}

func renderRanges(chosen timeRange) g.Node {
	var tabs []ui.Tab
	for _, r := range ranges {
		tabs = append(tabs, ui.Tab{Label: r.label, Href: ui.WithQuery(ui.ReservationsPath, nil, "range", r.name), Current: r == chosen})
	}
	return ui.Tabs("Range", tabs...)
}

// hostListCell cuts a long host list off, and has all of it as a tooltip.
func hostListCell(list string) g.Node {
	return h.Td(h.Class("mono schedule-nodes"), h.Title(list), g.Text(list))
}
