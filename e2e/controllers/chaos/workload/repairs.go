package workload

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// mostRepairActions is the longest list that a rule may have. A fault that returns gets the next action.
const mostRepairActions = 8

// enableRepairs adds a health check that fails while the file broken.NODE exists, and a repair rule that deletes the file.
func (w *Workload) enableRepairs(ctx context.Context, _ *rand.Rand) {
	marker := filepath.Join(w.config.Dir, "broken.$SLURMD_NODENAME")
	check := &apiv1.HealthCheck{
		Name: "hardware", Command: []string{"/bin/sh", "-c", "[ ! -e " + marker + " ]"}, IntervalS: 5, EndsWork: true,
		Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC, apiv1.CheckTime_CHECK_TIME_ON_FAILURE},
	}
	action := &apiv1.RepairAction{Kind: apiv1.RepairAction_KIND_PROGRAM, Command: []string{"/bin/sh", "-c", "sleep 2; rm -f " + marker}}
	rule := &apiv1.RepairRule{Faults: []string{check.Name}, AfterS: new(uint32(2)), Actions: slices.Repeat([]*apiv1.RepairAction{action}, mostRepairActions)}
	err := w.api.insist(ctx, func(ctx context.Context, api *client.Client) error {
		cluster, err := api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		settings := cluster.Configuration.Settings
		settings.HealthChecks, settings.Repairs = []*apiv1.HealthCheck{check}, []*apiv1.RepairRule{rule}
		_, err = api.Cluster().Configure(ctx, &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: cluster.Configuration})
		return err
	})
	if err != nil {
		w.noteProblem("add a repair rule: %v", err)
	}
}
