package webhook

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Message is an event as it is posted.
type Message struct {
	// ID is the same in every delivery of the event to one webhook, and differs for every other.
	ID string
	// Body is a WebhookEvent or a chat message, in JSON.
	Body []byte
}

// NewTestMessage returns a "webhook.test" event, which is in no backlog.
func NewTestMessage(view *fsm.View, settings *apiv1.Webhook) (Message, error) {
	event := &apiv1.WebhookEvent{Type: "webhook.test", Timestamp: timestamppb.Now(), Data: &apiv1.WebhookEventData{Revision: view.Revision()}}
	return newMessage(view.ClusterID(), settings, 0, event)
}

func newMessage(clusterID string, settings *apiv1.Webhook, sequence uint64, stored *apiv1.WebhookEvent) (Message, error) {
	event := proto.CloneOf(stored)
	event.Data.ClusterId, event.Data.Sequence = clusterID, sequence
	id := eventID(settings.Name, event)
	if settings.Chat {
		body, err := encodeChat(event)
		return Message{ID: id, Body: body}, err
	}
	text, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(event)
	if err != nil {
		return Message{}, fmt.Errorf("encode event %d: %w", sequence, err)
	}
	var body bytes.Buffer
	if err := json.Compact(&body, text); err != nil { // protojson varies its blanks between builds.
		return Message{}, fmt.Errorf("encode event %d: %w", sequence, err)
	}
	return Message{ID: id, Body: body.Bytes()}, nil
}

// eventID derives an id from replicated values, so that every leader sends the same one. A restore uses sequence numbers again,
// and two restores of one backup can even share revisions; the time in nanoseconds tells their events apart.
func eventID(name string, event *apiv1.WebhookEvent) string {
	data, revision := event.Data, event.Data.Revision
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s %d %d.%d.%d %d", data.ClusterId, name, data.Sequence,
		revision.GetIncarnation(), revision.GetIndex(), revision.GetOrdinal(), event.Timestamp.AsTime().UnixNano()))
	return fmt.Sprintf("evt_%x", sum[:16])
}
