package schedule

import (
	"cmp"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var recurrenceNames = map[apiv1.Recurrence]string{
	apiv1.Recurrence_RECURRENCE_HOURLY:  "Hourly",
	apiv1.Recurrence_RECURRENCE_DAILY:   "Daily",
	apiv1.Recurrence_RECURRENCE_WEEKDAY: "Monday to Friday",
	apiv1.Recurrence_RECURRENCE_WEEKEND: "Saturday and Sunday",
	apiv1.Recurrence_RECURRENCE_WEEKLY:  "Weekly",
}

// reservationLanes has a lane for each reservation that occurs within the axis.
func reservationLanes(reservations []*apiv1.Reservation, axis ui.Axis) []lane {
	var lanes []lane
	for _, r := range reservations {
		l := lane{label: g.Text(r.Name), note: ui.Count(len(r.Nodes), "node"), tone: reservationTone}
		if r.Maintenance {
			l.note, l.tone = "maintenance, "+l.note, maintenanceTone
		}
		for _, span := range reserve.Spans(r, reserve.Span{Begin: axis.From.Unix(), End: axis.To.Unix()}) {
			l.bars = append(l.bars, interval{time.Unix(span.Begin, 0), time.Unix(span.End, 0)})
		}
		if len(l.bars) > 0 {
			lanes = append(lanes, l)
		}
	}
	return lanes
}

func renderReservations(reservations []*apiv1.Reservation, total int, clock ui.Clock) g.Node {
	if total == 0 {
		return ui.Empty("No reservations", g.Text("An operator sets nodes aside with "),
			ui.Code("scontrol create reservation StartTime=now Duration=4:00:00 NodeCnt=2 Users=ann"))
	}
	columns := []ui.Column{{Label: "Name"}, {Label: "State"}, {Label: "Start"}, {Label: "End"}, {Label: "Repeats"},
		{Label: "Nodes", Numeric: true}, {Label: "Node list"}, {Label: "For"}, {Label: "Notes"}}
	var rows []g.Node
	for _, r := range reservations {
		rows = append(rows, h.Tr(h.ID("reservation-"+r.Name),
			h.Td(ui.Link(ui.WithQuery(ui.JobsPath, nil, "reservation", r.Name), r.Name)),
			h.Td(renderState(r, clock.Now)),
			h.Td(clock.Time(r.StartTime)),
			h.Td(clock.Time(r.EndTime)),
			ui.TextCell(cmp.Or(recurrenceNames[r.Recurrence], ui.None)),
			ui.NumberCell(ui.Number(len(r.Nodes))),
			hostListCell(r.NodeList),
			ui.TextCell(describeAccess(r)),
			ui.TextCell(describeOptions(r))))
	}
	return g.Group{
		ui.Table(columns, rows),
		g.If(total > len(rows), h.P(ui.Muted("The first "+ui.Number(len(rows))+" of "+ui.Number(total)+". For all, type "), ui.Code("sinfo -T"))),
	}
}

func renderState(r *apiv1.Reservation, now time.Time) g.Node {
	switch {
	case now.Before(r.StartTime.AsTime()):
		return ui.Badge(ui.Neutral, "Upcoming")
	case !now.Before(r.EndTime.AsTime()):
		return ui.Badge(ui.Neutral, "Ended")
	case r.Maintenance:
		return ui.Badge(maintenanceTone, "Active")
	}
	return ui.Badge(reservationTone, "Active")
}

func describeAccess(r *apiv1.Reservation) string {
	var parts []string
	add := func(kind string, names []string) {
		if len(names) > 0 {
			parts = append(parts, kind+" "+strings.Join(names, ", "))
		}
	}
	add("users", r.Users)
	add("groups", r.Groups)
	add("accounts", r.Accounts)
	add("QOS", r.Qos)
	return cmp.Or(strings.Join(parts, "; "), "no jobs")
}

func describeOptions(r *apiv1.Reservation) string {
	var parts []string
	add := func(applies bool, text string) {
		if applies {
			parts = append(parts, text)
		}
	}
	add(r.Maintenance, "maintenance")
	add(len(r.Cores) > 0, "cores only")
	add(r.Gpus > 0, ui.Count(r.Gpus, "GPU"))
	add(r.MaxStartDelayS > 0, "lends to jobs that leave within "+(time.Duration(r.MaxStartDelayS)*time.Second).String())
	add(r.Spares > 0, ui.Count(r.Spares, "spare"))
	add(r.Lend, "lends idle nodes")
	add(r.Magnetic, "magnetic")
	add(r.Flex, "flex")
	add(len(r.Licenses) > 0, "licenses "+strings.Join(r.Licenses, ", "))
	add(r.Comment != "", r.Comment)
	return strings.Join(parts, "; ")
}
