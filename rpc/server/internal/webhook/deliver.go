package webhook

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/host/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// settingsPoll is how soon a new webhook gets its sender. Polling spares a cluster without webhooks a wake-up for every commit.
const settingsPoll = 250 * time.Millisecond

// Cluster is the leader's replicated state.
type Cluster interface {
	// View returns the newest state.
	View() *fsm.View
	// Changed is closed when there is a newer one.
	Changed() <-chan struct{}
	// Acknowledge commits a sender's report.
	Acknowledge(context.Context, *logv1.AcknowledgeWebhook) error
}

// Deliver runs a sender for each webhook until ctx ends, and waits for them.
func Deliver(ctx context.Context, cluster Cluster, log *slog.Logger) {
	running := map[string]runningSender{}
	poll := time.NewTicker(settingsPoll)
	defer poll.Stop()
	for ctx.Err() == nil {
		view := cluster.View()
		for name, r := range running {
			if !isSameWebhook(r.record, view.Webhook(name)) {
				r.stop()
				delete(running, name)
			}
		}
		for record := range view.Webhooks() {
			name := record.Webhook.Name
			if _, isRunning := running[name]; !isRunning {
				running[name] = startSender(ctx, &sender{cluster: cluster, record: record, log: log.With("webhook", name)})
			}
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
		}
	}
	for _, r := range running {
		r.stop()
	}
}

type runningSender struct {
	record *logv1.WebhookRecord
	// stop aborts a delivery in flight and waits for the sender.
	stop func()
}

func startSender(ctx context.Context, s *sender) runningSender {
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() {
		wake.Supervise(ctx, "webhooks", func(ctx context.Context) {
			fresh := *s
			fresh.run(ctx)
		})
	})
	return runningSender{record: s.record, stop: func() {
		cancel()
		group.Wait()
	}}
}

// isSameWebhook reports whether a webhook still exists with the same settings; current may be nil.
func isSameWebhook(known, current *logv1.WebhookRecord) bool {
	return records.CompareRevisions(known.Added, current.GetAdded()) == 0 && proto.Equal(known.Webhook, current.GetWebhook())
}

const (
	// failureAlarmAfter lets a receiver restart without an alarm.
	failureAlarmAfter = time.Minute
	// dropAlarmFor keeps the alarm of a brief overflow long enough for an operator to see it.
	dropAlarmFor = time.Hour
)

// Alarms describes the webhooks that lose events or fail. Every user can read alarms, so they name no address and no cause.
func Alarms(view *fsm.View, now time.Time) []string {
	var alarms []string
	for record := range view.Webhooks() {
		if record.Owner != nil {
			continue // A user's receiver is no fault of the cluster.
		}
		name, status := record.Webhook.Name, record.Status
		droppedRecently := status.DropTime != nil && now.Sub(status.DropTime.AsTime()) < dropAlarmFor
		if status.UnreportedDrops > 0 || droppedRecently {
			alarms = append(alarms, fmt.Sprintf("the backlog of webhook %s overflowed, and %d events have been dropped in total: see `muster webhook list`",
				name, status.Dropped))
		}
		failingFor := now.Sub(status.FailingSince.AsTime())
		if status.FailingSince != nil && failingFor >= failureAlarmAfter {
			alarms = append(alarms, fmt.Sprintf("deliveries to webhook %s have been failing for %s: see `muster webhook list`",
				name, failingFor.Round(time.Minute)))
		}
	}
	return alarms
}
