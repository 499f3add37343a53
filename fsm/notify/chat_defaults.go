package notify

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var (
	// firstChatEvents, sorted, are what `muster webhook add --chat` selects by default. Every feature level with chats
	// accepts them.
	firstChatEvents = []string{eventJobGroupStopped, eventJobNeedsPerson, eventJobQuiet, eventJobRestarted, eventNodeNeedsPerson}
	// attentionEvents exist from level.Attention on, and are then part of that default.
	attentionEvents = []string{eventClusterNeedsPerson, eventJobEndedEarly, eventJobEndingSoon, eventJobRecovered}
)

// withChatDefaults returns the settings of a chat that has the default selection with all event types that the default
// has at a feature level. Other settings are returned as they are.
func withChatDefaults(settings *apiv1.Webhook, at uint32) *apiv1.Webhook {
	if at < level.Attention || !settings.Chat || !slices.Equal(settings.EventTypes, firstChatEvents) {
		return settings
	}
	extended := proto.CloneOf(settings)
	extended.EventTypes = slices.Sorted(slices.Values(slices.Concat(firstChatEvents, attentionEvents)))
	return extended
}

// ExtendChatDefaults gives the chats that have the default selection the event types of a new feature level.
func ExtendChatDefaults(tx txn.Tx) {
	for _, old := range slices.Collect(tx.State.Webhooks()) {
		if settings := withChatDefaults(old.Webhook, tx.State.Level()); settings != old.Webhook {
			record := copyWebhookRecord(old)
			record.Webhook = settings
			putWebhook(tx, record)
		}
	}
}
