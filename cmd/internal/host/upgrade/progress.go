package upgrade

import (
	"context"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

const (
	// entryWait is how long the next log entry may take. Without nodes there is one every 10 s, or 25 s while a controller is silent.
	entryWait = 30 * time.Second
	// followWait is how long a controller may take to apply an entry that another one has applied.
	followWait = 5 * time.Second
)

// ConfirmProgress observes the cluster until every healthy controller has applied an entry that is newer than an earlier
// observation. Those that do not are given a trouble. A controller whose disk hangs answers as before, and no release reports that
// before its next write, so only this shows that it counts towards a quorum now.
func ConfirmProgress(ctx context.Context, api apiv1connect.ClusterServiceClient, earlier Cluster) (Cluster, error) {
	isUnproven := func(c Controller) bool { return c.Trouble == "" && c.applied <= earlier.index }
	deadline := time.Now().Add(entryWait)
	for {
		isLastLook := time.Now().After(deadline)
		cluster, err := Observe(ctx, api)
		if err != nil || !slices.ContainsFunc(cluster.Controllers, isUnproven) {
			return cluster, err
		}
		if isLastLook {
			for i, controller := range cluster.Controllers {
				if isUnproven(controller) {
					cluster.Controllers[i].Trouble = "stalled: it has stored no new log entry"
				}
			}
			return cluster, nil
		}
		if soon := time.Now().Add(followWait); cluster.index > earlier.index && soon.Before(deadline) {
			deadline = soon
		}
		if !wake.Sleep(ctx, pollInterval) {
			return Cluster{}, ctx.Err()
		}
	}
}
