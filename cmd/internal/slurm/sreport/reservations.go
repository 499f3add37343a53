package sreport

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/reserved"
)

// reservationRow is one resource of a reservation.
type reservationRow struct {
	*apiv1.ReservationUsage
	resource resource
}

func (r reservationRow) seconds(t *apiv1.DeviceTime) float64 {
	if r.resource == gpus {
		return float64(t.GetGpuS())
	}
	return float64(t.GetCpuS())
}

func readReservations(ctx context.Context, cluster session.Cluster, q *query) (rows []reservationRow, err error) {
	answer, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{
		UsageStartTime: timestamppb.New(q.start), UsageEndTime: timestamppb.New(q.end),
	})
	for _, u := range answer.GetUsage() {
		for _, each := range q.resources {
			if each == cpus || each == gpus {
				rows = append(rows, reservationRow{u, each})
			}
		}
	}
	return rows, err
}

func writeReservations(out io.Writer, q *query, cluster string, rows []reservationRow) error {
	type column = format.Named[reservationRow]
	timeColumn := func(name string, seconds func(reservationRow) float64) column {
		return column{Name: name, Width: 20, Value: func(r reservationRow) string { return q.unit.format(seconds(r), r.seconds(r.Reserved)) }}
	}
	stamp := func(t *timestamppb.Timestamp) string { return t.AsTime().Local().Format(stampLayout) }
	layout, err := format.NewList([]column{
		{Name: "Cluster", Width: 9, Value: func(reservationRow) string { return cluster }},
		{Name: "Name", Width: 15, Value: func(r reservationRow) string { return r.Name }},
		{Name: "Start", Width: 19, Value: func(r reservationRow) string { return stamp(r.StartTime) }},
		{Name: "End", Width: 19, Value: func(r reservationRow) string { return stamp(r.EndTime) }},
		{Name: "TRES Name", Width: 14, Value: func(r reservationRow) string { return resourceNames[r.resource] }},
		timeColumn("Allocated", func(r reservationRow) float64 { return r.seconds(r.Used) }),
		timeColumn("Lent", func(r reservationRow) float64 { return r.seconds(r.Lent) }),
		timeColumn("Idle", func(r reservationRow) float64 { return r.seconds(reserved.Idle(r.ReservationUsage)) }),
	}, cmp.Or(respellFields(q.fields), "Cluster,Name,Start,End,TRES Name,Allocated,Idle,Lent"), q.options)
	if err != nil {
		return err
	}
	if !q.options.Has("noheader") {
		fmt.Fprint(out, formatTitle(q, &usage{start: q.start, end: q.end}))
	}
	return layout.Write(out, rows)
}
