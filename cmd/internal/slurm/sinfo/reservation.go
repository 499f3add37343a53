package sinfo

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/reserved"
)

// reservations is sinfo -T.
func reservations(ctx context.Context, s *session.Session, o *option.Set) int {
	cluster, err := s.Cluster(ctx)
	var answer *apiv1.ListReservationsResponse
	if err == nil {
		answer, err = cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{})
	}
	if err != nil {
		return s.Fail(fetch.Error("slurm_load_reservations", err))
	}
	now := fetch.StateTime(answer.GetInfo())
	if o.Has("json") {
		rows := []object{}
		for _, r := range answer.GetReservations() {
			rows = append(rows, document.Reservation(r))
		}
		return document.Print(s, cluster.ClusterName(), object{{Key: "reservations", Value: rows}, {Key: "last_update", Value: document.Moment(now)}})
	}
	if len(answer.GetReservations()) == 0 {
		fmt.Fprintln(s.Stdout, "No reservations in the system")
		return 0
	}
	width := len("RESV_NAME")
	for _, r := range answer.GetReservations() {
		width = max(width, len(r.GetName()))
	}
	const row = "%-*s  %8s  %19s  %19s  %11s  %s\n"
	if !o.Has("noheader") {
		fmt.Fprintf(s.Stdout, row, width, "RESV_NAME", "STATE", "START_TIME", "END_TIME", "DURATION", "NODELIST")
	}
	times := s.TimeFormat()
	for _, r := range answer.GetReservations() {
		state := "INACTIVE"
		if reserved.IsActive(r, now) {
			state = "ACTIVE"
		}
		begin, end := r.GetStartTime().AsTime().In(time.Local), r.GetEndTime().AsTime().In(time.Local)
		fmt.Fprintf(s.Stdout, row, width, notation.Printable(r.GetName()), state, times.Stamp(begin, "Unknown"), times.Stamp(end, "Unknown"),
			value.Padded(int64(end.Sub(begin).Seconds())), r.GetNodeList())
	}
	return 0
}
