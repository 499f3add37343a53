package controllermetrics

import (
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var (
	webhookBacklog   = metrics.Family{Name: "muster_webhook_backlog_events", Help: "Events that wait for delivery."}
	webhookFailing   = metrics.Family{Name: "muster_webhook_failing", Help: "1 if the last delivery failed."}
	webhookDelivered = metrics.Family{Name: "muster_webhook_delivered_total", Help: "Events that the receiver has accepted."}
	webhookDropped   = metrics.Family{Name: "muster_webhook_dropped_total", Help: "Events that were dropped because the backlog was full."}

	historyLag     = metrics.Family{Name: "muster_history_lag_seconds", Help: "Time for which archiving has waited for a quorum of history stores."}
	historyPending = metrics.Family{Name: "muster_history_unarchived_jobs", Help: "Finished jobs that are still in the replicated state."}
)

func collectWebhooks(batch *metrics.Batch, view *fsm.View) {
	for record := range view.Webhooks() {
		if record.Owner != nil {
			continue // Operators' alerts are not about users' receivers.
		}
		name, status := attribute.String("webhook", record.GetWebhook().GetName()), record.GetStatus()
		batch.Gauge(webhookBacklog, float64(status.GetBacklog()), name)
		batch.Flag(webhookFailing, status.GetFailingSince() != nil, name)
		batch.ReplicatedCounter(webhookDelivered, float64(status.GetDelivered()), name)
		batch.ReplicatedCounter(webhookDropped, float64(status.GetDropped()), name)
	}
}

// archiveWait is since when records wait for a quorum of history stores. The age of the open batch does not tell, because the leader
// replaces a batch that waits.
type archiveWait struct {
	// since is zero if no batch is open.
	since         time.Time
	releasedBatch int64
}

// next returns the wait as of a later state.
func (w archiveWait) next(archive *logv1.Archive) archiveWait {
	switch {
	case archive.GetOpen() == nil:
		return archiveWait{}
	case w.since.IsZero(), w.releasedBatch != archive.ReleasedBatch:
		return archiveWait{since: time.Unix(0, archive.Open.Batch), releasedBatch: archive.ReleasedBatch}
	}
	return w
}

func collectHistory(batch *metrics.Batch, view *fsm.View, wait archiveWait) {
	var lag time.Duration
	if !wait.since.IsZero() {
		lag = max(0, batch.Now.Sub(wait.since))
	}
	batch.Gauge(historyLag, lag.Seconds())
	batch.Gauge(historyPending, float64(view.JobCount()-view.ActiveJobCount()))
}
