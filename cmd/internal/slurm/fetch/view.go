package fetch

import (
	"context"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Settings reads the cluster's settings.
func Settings(ctx context.Context, cluster session.Cluster, read *apiv1.ReadOptions) (*apiv1.Settings, error) {
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{Read: read})
	return answer.GetConfiguration().GetSettings(), err
}

// Complete adds to a view what the records of its jobs do not tell: the bound of their wait for switches, and the reservation of those that
// named several, or none and may be in a magnetic one. Only such jobs are asked for one by one.
func Complete(ctx context.Context, cluster session.Cluster, view *record.View, jobs []*apiv1.Job, read *apiv1.ReadOptions) error {
	var err error
	if slices.ContainsFunc(jobs, func(j *apiv1.Job) bool { return fewSwitches(j.GetSpec().GetResources()) }) {
		if view.Settings, err = Settings(ctx, cluster, read); err != nil {
			return err
		}
	}
	if !slices.ContainsFunc(jobs, func(j *apiv1.Job) bool { return j.GetStatus().GetAttempt() > 0 }) {
		return nil
	}
	drawn, err := magnets(ctx, cluster, read)
	if err != nil {
		return err
	}
	view.Reservations = map[uint32]string{}
	for _, job := range jobs {
		r, asked := &record.Row{Job: job, View: view}, job.GetSpec().GetReservation()
		if r.NodeList() == "" || !strings.Contains(asked, ",") && (asked != "" || !drawn(r)) {
			continue
		}
		answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job.GetId(), Read: read})
		if err != nil && errdetail.Reason(err) != "JOB_UNKNOWN" { // it may have left the hot state meanwhile
			return err
		}
		if attempts := answer.GetAttempts(); len(attempts) > 0 {
			view.Reservations[job.GetId()] = attempts[len(attempts)-1].GetReservation()
		}
	}
	return nil
}

func fewSwitches(ask *apiv1.ResourceRequest) bool {
	return ask.GetSwitches() > 0 || slices.ContainsFunc(ask.GetComponents(), fewSwitches)
}

// magnets returns what tells whether a job may be running in a magnetic reservation.
func magnets(ctx context.Context, cluster session.Cluster, read *apiv1.ReadOptions) (func(*record.Row) bool, error) {
	answer, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{Read: read})
	if err != nil {
		return nil, err
	}
	var hosts []string
	anywhere := false
	for _, r := range answer.GetReservations() {
		if names, err := notation.Expand(r.GetNodeList()); err == nil && r.GetMagnetic() {
			hosts, anywhere = append(hosts, names...), anywhere || r.GetFlex()
		}
	}
	reserved := record.NewNodeSet(hosts)
	return func(r *record.Row) bool {
		return !value.Ended(r.Job.GetStatus().GetState()) && (anywhere || len(hosts) > 0 && r.OnNodes(reserved))
	}, nil
}
