package schedule

import (
	"fmt"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// usageDays is how far back the use of reservations is shown.
const usageDays = 30

// renderUsage shows each reservation in GPU-hours, or in CPU-hours if it has no GPUs.
func renderUsage(usage []*apiv1.ReservationUsage) g.Node {
	columns := []ui.Column{{Label: "Name"}, {Label: "Reserved", Numeric: true}, {Label: "Used", Numeric: true}, {Label: "Lent", Numeric: true}, {Label: "Idle", Numeric: true}}
	var rows []g.Node
	for _, u := range usage[:min(len(usage), maxReservations)] {
		unit, seconds := "GPU", (*apiv1.DeviceTime).GetGpuS
		if u.Reserved.GetGpuS() == 0 {
			unit, seconds = "CPU", (*apiv1.DeviceTime).GetCpuS
		}
		reserved, used, lent := float64(seconds(u.Reserved)), float64(seconds(u.Used)), float64(seconds(u.Lent))
		rows = append(rows, h.Tr(
			ui.TextCell(u.Name),
			ui.NumberCell(fmt.Sprintf("%.1f %s-hours", reserved/3600, unit)),
			ui.NumberCell(ui.Percent(used, reserved)),
			ui.NumberCell(ui.Percent(lent, reserved)),
			ui.NumberCell(ui.Percent(max(reserved-used-lent, 0), reserved))))
	}
	return ui.Section(fmt.Sprintf("Use in the last %d days", usageDays), h.ID("usage"), ui.Table(columns, rows))
}
