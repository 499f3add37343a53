package controllermetrics

import (
	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
)

// The label "pool" is bounded by the configuration.
var (
	poolNodes        = metrics.Family{Name: "muster_pool_nodes", Help: "Nodes of a pool by power state."}
	poolMaxNodes     = metrics.Family{Name: "muster_pool_max_nodes", Help: "Most nodes that a pool may have at a time."}
	poolFailures     = metrics.Family{Name: "muster_pool_failed_requests", Help: "Requests that failed since the last one that succeeded."}
	poolBackingOff   = metrics.Family{Name: "muster_pool_backing_off", Help: "1 while a pool requests no node because a request failed."}
	poolReplacements = metrics.Family{Name: "muster_pool_recent_replacements", Help: "Faulty nodes that were released in the last hour."}
)

var powerStateNames = []string{"up", "powering_up", "powering_down", "powered_down"}

func collectPools(batch *metrics.Batch, view *fsm.View) {
	for _, pool := range pools.All(view) {
		label := attribute.String("pool", pool.Config.Name)
		counts := pool.Counts
		reportByState(batch, poolNodes, powerStateNames, []int{counts.Up, counts.Starting, counts.Stopping, counts.Down}, label)
		batch.Gauge(poolMaxNodes, float64(pool.Config.MaxNodes), label)
		batch.Gauge(poolFailures, float64(pool.Status.Failures), label)
		batch.Gauge(poolReplacements, float64(len(pool.RecentReplacements(batch.Now))), label)
		batch.Flag(poolBackingOff, pool.IsBackingOff(batch.Now), label)
	}
}
