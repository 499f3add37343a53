package fetch

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// NewView starts the view of a listing, with the variables that change how values are written.
func NewView(s *session.Session, cluster session.Cluster) *record.View {
	view := &record.View{Names: s, Now: s.Now(), Cluster: cluster.ClusterName(), Times: s.TimeFormat()}
	if length, err := strconv.ParseUint(s.Get("SLURM_BITSTR_LEN"), 10, 31); err == nil {
		view.IndexListLength = cmp.Or(int(length), math.MaxInt32) // 0 asks for the whole list
	}
	return view
}

// AddPartitionNodes fills View.Maintenance and View.Partitions. Reservations and nodes are read only if one of the jobs needs them,
// and the view does not have them from an earlier page.
func AddPartitionNodes(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job, read *apiv1.ReadOptions) error {
	if len(view.Maintenance) == 0 && slices.ContainsFunc(jobs, record.WaitsForSharedNodes) {
		// They only refine a reason, so a failure must not fail the listing.
		listed, _ := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{Read: read})
		view.Maintenance = slices.DeleteFunc(listed.GetReservations(), func(r *apiv1.Reservation) bool { return !r.Maintenance })
		if len(view.Maintenance) > 0 {
			view.Partitions = nil // they were summarized without
		}
	}
	needsNodes := func(job *apiv1.Job) bool {
		return record.NeedsPartitionNodes(job) || (&record.Row{Job: job, View: view}).RunsInto(view.Maintenance)
	}
	if view.Partitions != nil || !slices.ContainsFunc(jobs, needsNodes) {
		return nil
	}
	answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{Read: read})
	if err != nil {
		return err
	}
	view.Partitions = map[string]*record.PartitionNodes{}
	for _, p := range answer.GetPartitions() {
		view.Partitions[p.GetName()] = record.SummarizeNodes(record.Members(p, answer.GetNodes()), view.Maintenance)
	}
	return nil
}
