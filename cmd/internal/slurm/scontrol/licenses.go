package scontrol

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// showLicenses writes the licences that the cluster counts and how many units jobs hold: all, or the one named.
func showLicenses(ctx context.Context, c *call, name string) error {
	cluster, err := c.clusterToShow(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	if err != nil {
		return c.fail(fetch.Error("slurm_load_licenses", err))
	}
	var now time.Time
	used := map[string]uint32{}
	holding := &apiv1.JobFilter{States: []apiv1.JobState{apiv1.JobState_JOB_STATE_CONFIGURING, apiv1.JobState_JOB_STATE_RUNNING}}
	err = fetch.EachPage(ctx, cluster, &apiv1.ListJobsRequest{Filter: holding, Brief: true}, func(page *fetch.Listing) error {
		now = page.Now
		for _, j := range page.Jobs {
			for _, l := range j.GetSpec().GetResources().GetLicenses() {
				used[l.GetName()] += l.GetCount()
			}
		}
		return nil
	})
	if err != nil {
		return c.fail(fetch.Error("slurm_load_licenses", err))
	}
	listed, err := cluster.Reservations().ListReservations(ctx, &apiv1.ListReservationsRequest{})
	if err != nil {
		return c.fail(fetch.Error("slurm_load_licenses", err))
	}
	var records [][]string
	objects := []document.Object{}
	for _, l := range answer.GetConfiguration().GetSettings().GetLicenses() {
		if name != "" && name != l.GetName() {
			continue
		}
		held, reserved := used[l.GetName()], record.ReservedUnits(listed.GetReservations(), l.GetName(), now)
		records = append(records, []string{
			"LicenseName=" + l.GetName(),
			fmt.Sprintf("    Total=%d Used=%d Free=%d Reserved=%d Remote=no", l.GetCount(), held, l.GetCount()-min(held, l.GetCount()), reserved),
		})
		objects = append(objects, document.License(l, held, reserved))
	}
	switch {
	case len(records) == 0 && name != "":
		fmt.Fprintf(c.notFoundStream(), "License %s not found\n", name)
		return errSilent
	case c.options.Has("json"):
		return c.printJSON(cluster.ClusterName(), document.Object{{Key: "licenses", Value: objects}, {Key: "last_update", Value: document.Moment(now)}})
	case len(records) == 0:
		fmt.Fprintln(c.s.Stdout, "No licenses configured in Slurm.")
		return nil
	case c.options.Has("oneliner"):
		return c.print(records)
	}
	_, err = fmt.Fprintln(c.s.Stdout, strings.Join(slices.Concat(records...), "\n")) // no blank line between licenses
	return err
}
