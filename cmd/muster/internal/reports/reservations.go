package reports

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/spreadsheet"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/reserved"
	"github.com/muster-hpc/muster/rpc/client"
)

// reportReservations is `muster usage --reservations`.
func reportReservations(ctx context.Context, a *cli.App, api *client.Client, period *apiv1.GetUsageReportRequest, zone *time.Location, asCSV bool) error {
	answer, err := api.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{UsageStartTime: period.StartTime, UsageEndTime: period.EndTime})
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(&apiv1.ListReservationsResponse{Usage: answer.Usage, Info: answer.Info})
	}
	timeLayout, hoursLayout := "2006-01-02T15:04", "%.1f"
	if asCSV {
		timeLayout, hoursLayout = time.RFC3339, "%.6f"
	}
	var rows [][]string
	for _, u := range answer.Usage {
		hours := reserved.HoursOf(u)
		row := []string{u.Name, u.StartTime.AsTime().In(zone).Format(timeLayout), u.EndTime.AsTime().In(zone).Format(timeLayout), hours.Unit}
		for _, part := range []float64{hours.Reserved, hours.Used, hours.Lent, hours.Idle} {
			row = append(row, fmt.Sprintf(hoursLayout, part))
		}
		rows = append(rows, row)
	}
	if asCSV {
		return spreadsheet.WriteCSV(a.Out, append([][]string{{"reservation", "start", "end", "unit", "reserved", "used", "lent", "idle"}}, rows...))
	}
	t := cli.Table{Header: []string{"RESERVATION", "FROM", "TO", "UNIT", "RESERVED", "USED", "LENT", "IDLE"}, Right: map[int]bool{4: true, 5: true, 6: true, 7: true}}
	for _, row := range rows {
		t.Add(row...)
	}
	t.Write(a.Out, a.Colour)
	return nil
}
