package schedule

import (
	"fmt"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/reserved"
)

// usageDays is how far back the use of reservations is shown.
const usageDays = 30

func renderUsage(usage []*apiv1.ReservationUsage) g.Node {
	columns := []ui.Column{{Label: "Name"}, {Label: "Reserved", Numeric: true}, {Label: "Used", Numeric: true}, {Label: "Lent", Numeric: true}, {Label: "Idle", Numeric: true}}
	var rows []g.Node
	for _, u := range usage[:min(len(usage), maxReservations)] {
		hours := reserved.HoursOf(u)
		rows = append(rows, h.Tr(
			ui.TextCell(u.Name),
			ui.NumberCell(fmt.Sprintf("%.1f %s", hours.Reserved, hours.Unit)),
			ui.NumberCell(ui.Percent(hours.Used, hours.Reserved)),
			ui.NumberCell(ui.Percent(hours.Lent, hours.Reserved)),
			ui.NumberCell(ui.Percent(hours.Idle, hours.Reserved))))
	}
	return ui.Section(fmt.Sprintf("Use in the last %d days", usageDays), h.ID("usage"), ui.Table(columns, rows))
}
