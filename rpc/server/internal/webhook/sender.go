package webhook

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// A sender acknowledges after a state.WebhookWindow of events, or after this long. That bounds what the next leader repeats.
	acknowledgeAfter = time.Second
	// The pause after a failure doubles between these bounds. The longest is how late a repaired receiver is noticed.
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = time.Minute
	// maxRetryAfter bounds the pause that a receiver can ask for, because the backlog fills meanwhile.
	maxRetryAfter = 5 * time.Minute
)

// sender delivers the backlog of one webhook.
type sender struct {
	cluster Cluster
	// record has the settings that this sender was started for; its status is stale.
	record *logv1.WebhookRecord
	log    *slog.Logger

	endpoint *Endpoint
	// delivered is the last event that the receiver accepted, and acknowledged the last one that the state knows of.
	delivered, acknowledged uint64
	// acknowledgeBy is when the unacknowledged deliveries must be reported.
	acknowledgeBy time.Time
	// backoff is nil while deliveries succeed.
	backoff *wake.Backoff
}

// run delivers until ctx ends.
func (s *sender) run(ctx context.Context) {
	defer func() {
		if s.endpoint != nil {
			s.endpoint.Close()
		}
	}()
	for ctx.Err() == nil {
		s.step(ctx)
	}
}

// step acknowledges, posts one event, or waits for one.
func (s *sender) step(ctx context.Context) {
	changed := s.cluster.Changed()
	view := s.cluster.View()
	name := s.record.Webhook.Name
	current := view.Webhook(name)
	if !isSameWebhook(s.record, current) {
		wake.Sleep(ctx, settingsPoll) // Deliver is about to stop this sender.
		return
	}
	// An earlier sender's report may have been committed after this sender started.
	s.acknowledged = max(s.acknowledged, current.Status.Delivered)
	s.delivered = max(s.delivered, s.acknowledged)
	if s.mustAcknowledge() {
		s.acknowledge(ctx, nil)
		return
	}
	event := view.WebhookEvent(name, s.delivered+1)
	mayMove := s.delivered >= current.Status.Delivered+state.WebhookWindow(current.Webhook) // The view lacks the last acknowledgement.
	if event == nil || mayMove {
		s.awaitEvent(ctx, changed)
		return
	}
	err := s.post(ctx, view, event)
	switch {
	case err == nil:
		s.noteDelivery()
	case ctx.Err() == nil:
		s.backOff(ctx, current.Status, err)
	}
}

func (s *sender) mustAcknowledge() bool {
	unacknowledged := s.delivered - s.acknowledged
	isOverdue := unacknowledged > 0 && !time.Now().Before(s.acknowledgeBy)
	return unacknowledged >= state.WebhookWindow(s.record.Webhook) || isOverdue
}

func (s *sender) awaitEvent(ctx context.Context, changed <-chan struct{}) {
	var due <-chan time.Time
	if s.delivered > s.acknowledged {
		due = time.After(time.Until(s.acknowledgeBy))
	}
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
	}
}

func (s *sender) post(ctx context.Context, view *fsm.View, event *apiv1.WebhookEvent) error {
	if s.endpoint == nil {
		// Another release may have accepted settings that this one cannot use. That is reported like any other failure.
		endpoint, err := NewEndpoint(s.record.Webhook)
		if err != nil {
			return err
		}
		s.endpoint = endpoint
	}
	message, err := newMessage(view.ClusterID(), s.record.Webhook, s.delivered+1, event)
	if err != nil {
		return err
	}
	return s.endpoint.Post(ctx, message)
}

func (s *sender) noteDelivery() {
	if s.delivered == s.acknowledged {
		s.acknowledgeBy = time.Now().Add(acknowledgeAfter)
	}
	s.delivered++
	if s.backoff != nil {
		s.log.Info("webhook deliveries succeed again")
		s.backoff = nil
	}
}

// backOff reports a failure and pauses. The event is never given up: the backlog's bound limits what a dead receiver costs.
func (s *sender) backOff(ctx context.Context, status *apiv1.WebhookStatus, failure error) {
	if s.backoff == nil {
		s.backoff = wake.NewBackoff(firstBackoff, maxBackoff)
		s.log.Warn("webhook delivery failed; retrying", "sequence", s.delivered+1, "error", failure)
	}
	if s.delivered > s.acknowledged || status.FailureMessage != failure.Error() {
		s.acknowledge(ctx, failure)
	}
	wake.Sleep(ctx, retryDelay(s.backoff.NextBackOff(), failure))
}

func retryDelay(backoff time.Duration, failure error) time.Duration {
	if answer, ok := errors.AsType[*statusError](failure); ok {
		return max(backoff, min(answer.retryAfter, maxRetryAfter))
	}
	return backoff
}

// acknowledge reports the deliveries so far, and the failure of the next one if there was one. Until a due report is committed
// nothing more is posted, which bounds what a deposed leader sends.
func (s *sender) acknowledge(ctx context.Context, failure error) {
	report := &logv1.AcknowledgeWebhook{Name: s.record.Webhook.Name, Added: s.record.Added, Delivered: s.delivered}
	if failure != nil {
		report.Failing, report.FailureMessage = true, failure.Error()
	}
	if err := s.cluster.Acknowledge(ctx, report); err != nil {
		s.log.Debug("webhook deliveries could not be recorded; retrying", "error", err)
		wake.Sleep(ctx, acknowledgeAfter)
		return
	}
	s.acknowledged = s.delivered
}
