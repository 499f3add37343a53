package notify

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// AnnounceAttention gives each webhook the matters of the cluster that it has not heard of. The webhook's record
// remembers their keys, so a new leader repeats none.
func AnnounceAttention(tx txn.Tx, c *logv1.AnnounceAttention) *logv1.Result {
	for _, old := range subscribers(tx.View(), eventClusterNeedsPerson, nil) {
		var announced []string
		for _, matter := range c.Matters {
			isKnown := slices.Contains(old.Announced, matter.Key)
			if isKnown || matter.Item != nil {
				announced = append(announced, matter.Key)
			}
			if !isKnown && matter.Item != nil {
				event := newEvent(tx, eventClusterNeedsPerson, &apiv1.WebhookEventData{Attention: matter.Item})
				enqueueEvent(tx, tx.State.Webhook(old.Webhook.Name), event)
			}
		}
		slices.Sort(announced)
		if !slices.Equal(announced, old.Announced) {
			record := copyWebhookRecord(tx.State.Webhook(old.Webhook.Name))
			record.Announced = announced
			putWebhook(tx, record)
		}
	}
	return &logv1.Result{}
}
