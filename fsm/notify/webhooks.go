package notify

import (
	"cmp"
	"encoding/base64"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// MaxWebhooks bounds the admins' webhooks, and so the work that one state change causes in Apply.
	MaxWebhooks = 16
	// A backlog is memory on every controller, so it is bounded. The default holds all events of 2,000 jobs.
	minWebhookBacklog     = 10
	defaultWebhookBacklog = 10_000
	MaxWebhookBacklog     = 100_000
	// MaxWebhookBytes bounds a webhook's settings, which are hashed again whenever its status changes. Several CAs fit.
	MaxWebhookBytes = 32 << 10
	// The Standard Webhooks specification gives the form of a secret.
	webhookSecretPrefix = "whsec_"
	minWebhookKeyBytes  = 24
	maxWebhookKeyBytes  = 64
)

var webhookName = lazyregexp.New(`^[a-z0-9_-]{1,63}$`)

// WebhookKey returns the signing key in a webhook's secret, and whether the secret is well formed.
func WebhookKey(secret string) ([]byte, bool) {
	encoded, hasPrefix := strings.CutPrefix(secret, webhookSecretPrefix)
	key, err := base64.StdEncoding.DecodeString(encoded)
	return key, hasPrefix && err == nil && len(key) >= minWebhookKeyBytes && len(key) <= maxWebhookKeyBytes
}

// CheckWebhook refuses malformed settings. The message quotes no value, because a secret may have been put in the wrong field.
// Servers also parse the URL and the certificates, which Apply cannot do: those parsers change between Go releases.
func CheckWebhook(w *apiv1.Webhook, featureLevel uint32) *apiv1.ErrorDetail {
	_, secretIsValid := WebhookKey(w.GetSecret())
	backlog := cmp.Or(w.GetMaxBacklog(), defaultWebhookBacklog)
	switch {
	case !webhookName.MatchString(w.GetName()):
		return txn.Refuse("WEBHOOK_INVALID", "name", "a webhook's name needs 1 to 63 lower-case letters, digits, - or _")
	case !strings.HasPrefix(w.Url, "https://") && !strings.HasPrefix(w.Url, "http://"):
		return txn.Refuse("WEBHOOK_INVALID", "url", "a webhook's URL must begin with https:// or http://")
	case !secretIsValid:
		return txn.Refuse("WEBHOOK_INVALID", "secret", "a webhook's secret must be %s followed by the base64 of %d to %d random bytes",
			webhookSecretPrefix, minWebhookKeyBytes, maxWebhookKeyBytes)
	case backlog < minWebhookBacklog || backlog > MaxWebhookBacklog:
		return txn.Refuse("WEBHOOK_INVALID", "max_backlog", "a webhook's backlog must be between %d and %d events", minWebhookBacklog, MaxWebhookBacklog)
	case proto.Size(w) > MaxWebhookBytes:
		return txn.Refuse("WEBHOOK_INVALID", "webhook", "a webhook's settings must fit in %d KiB: give only the CAs that it needs", MaxWebhookBytes>>10)
	}
	return checkEventTypes(w, featureLevel)
}

// UnknownWebhook is the refusal for a name that no webhook has.
func UnknownWebhook(name string) *apiv1.ErrorDetail {
	return txn.Refuse("WEBHOOK_UNKNOWN", "webhook", "there is no webhook %.63q: see `muster webhook list`", name)
}

// ChangeWebhook adds, replaces or removes a webhook.
func ChangeWebhook(tx txn.Tx, c *logv1.ChangeWebhook) *logv1.Result {
	if refusal := checkWebhookRights(tx.View(), tx.Caller(), c); refusal != nil {
		return txn.Refused(refusal)
	}
	switch change := c.Change.(type) {
	case *logv1.ChangeWebhook_Add:
		return &logv1.Result{Refusal: addWebhook(tx, change.Add)}
	case *logv1.ChangeWebhook_Remove:
		return &logv1.Result{Refusal: removeWebhook(tx, change.Remove)}
	}
	return txn.Refused(txn.Refuse("CHANGE_MISSING", "change", "the request names no change to the webhooks"))
}

func addWebhook(tx txn.Tx, request *apiv1.AddWebhookRequest) *apiv1.ErrorDetail {
	if refusal := CheckWebhook(request.GetWebhook(), tx.View().Level()); refusal != nil {
		return refusal
	}
	settings := proto.CloneOf(request.Webhook)
	settings.MaxBacklog = cmp.Or(settings.MaxBacklog, defaultWebhookBacklog)
	settings.EventTypes = slices.Compact(slices.Sorted(slices.Values(settings.EventTypes)))

	old := tx.State.Webhook(settings.Name)
	record := &logv1.WebhookRecord{Status: &apiv1.WebhookStatus{}, Added: tx.Revision}
	if p := tx.Caller(); !access.IsAdmin(tx.View(), p) {
		record.Owner = &apiv1.JobOwner{Uid: p.Uid, Gid: p.Gid, User: p.Name}
	}
	switch {
	case old != nil && !request.Replace:
		return txn.Refuse("WEBHOOK_EXISTS", "webhook "+settings.Name, "webhook %s exists: choose another name, or use --replace", settings.Name)
	case old != nil:
		record = copyWebhookRecord(old)
	case record.Owner == nil && countWebhooks(tx.View(), isAdmins) >= MaxWebhooks:
		return txn.Refuse("WEBHOOKS_TOO_MANY", "webhooks", "the cluster has %d webhooks, which is the limit: remove one first", MaxWebhooks)
	}
	record.Webhook = withChatDefaults(settings, tx.State.Level())
	reportOverflow(tx, record, record.Status.Delivered)
	putWebhook(tx, record)
	return nil
}

func removeWebhook(tx txn.Tx, name string) *apiv1.ErrorDetail {
	record := tx.State.Webhook(name)
	if record == nil {
		return UnknownWebhook(name)
	}
	removeEvents(tx, record, lastSequence(record.Status))
	tx.State.RemoveEntry(state.EntryWebhook.Key(name))
	return nil
}

// AcknowledgeWebhook removes delivered events from a backlog, and records whether deliveries fail.
func AcknowledgeWebhook(tx txn.Tx, c *logv1.AcknowledgeWebhook) *logv1.Result {
	old := tx.State.Webhook(c.Name)
	if old == nil || records.CompareRevisions(old.Added, c.Added) != 0 {
		return txn.Refused(UnknownWebhook(c.Name))
	}
	if last := lastSequence(old.Status); c.Delivered > last {
		return txn.Refused(txn.Refuse("REPORT_MALFORMED", "webhook "+c.Name, "event %d cannot have been delivered: the last one is %d", c.Delivered, last))
	}
	record := copyWebhookRecord(old)
	status := record.Status
	if c.Delivered > status.Delivered {
		removeEvents(tx, record, c.Delivered)
		status.Backlog -= uint32(c.Delivered - status.Delivered)
		status.Delivered, status.DeliveryTime = c.Delivered, tx.Now()
		status.FailingSince, status.FailureMessage = nil, ""
	}
	if c.Failing && c.Delivered == status.Delivered {
		status.FailingSince = cmp.Or(status.FailingSince, tx.Now())
		status.FailureMessage = ShortenText(c.FailureMessage)
	}
	reportOverflow(tx, record, old.Status.Delivered)
	putWebhook(tx, record)
	return &logv1.Result{}
}

// enqueueEvent adds an event to a webhook's backlog, or records it as dropped.
func enqueueEvent(tx txn.Tx, old *logv1.WebhookRecord, event *apiv1.WebhookEvent) {
	record := copyWebhookRecord(old)
	status := record.Status
	goesFirst := keepsFinalFirst(tx.View()) && isFinalEvent(event)
	if goesFirst {
		evictEvents(tx, record)
	}
	if status.UnreportedDrops > 0 && !goesFirst || status.Backlog >= record.Webhook.MaxBacklog {
		dropEvent(tx, status, event)
	} else {
		appendEvent(tx, record, event)
	}
	putWebhook(tx, record)
}

// reportOverflow ends an overflow with an event that names the dropped ones. It waits until more than a tenth of the backlog is
// free: otherwise a slow receiver would get nothing but such reports. Final events can keep the backlog full, so a report is also
// due after each backlog's worth of deliveries. deliveredBefore is their number before this command.
func reportOverflow(tx txn.Tx, record *logv1.WebhookRecord, deliveredBefore uint64) {
	status, limit := record.Status, record.Webhook.MaxBacklog
	isDue := keepsFinalFirst(tx.View()) && status.Backlog < limit && status.Delivered/uint64(limit) != deliveredBefore/uint64(limit)
	if status.UnreportedDrops == 0 || status.Backlog >= limit-limit/10 && !isDue {
		return
	}
	report := &apiv1.WebhookEventData{Dropped: status.UnreportedDrops, DroppedEvents: status.UnreportedEvents}
	appendEvent(tx, record, newEvent(tx, eventOverflow, report))
	status.UnreportedDrops, status.UnreportedEvents = 0, nil
}

// appendEvent stores an event and counts it in the record, which the caller stores.
func appendEvent(tx txn.Tx, record *logv1.WebhookRecord, event *apiv1.WebhookEvent) {
	record.Status.Backlog++
	record.HasOnlyFinal = record.HasOnlyFinal && isFinalEvent(event)
	key := state.WebhookEventKey(record.Webhook.Name, lastSequence(record.Status))
	tx.State.PutEntry(&logv1.Entry{Key: key, Revision: tx.Revision, Item: &logv1.Entry_WebhookEvent{WebhookEvent: event}})
}

func removeEvents(tx txn.Tx, record *logv1.WebhookRecord, through uint64) {
	for sequence := record.Status.Delivered + 1; sequence <= through; sequence++ {
		tx.State.RemoveEntry(state.WebhookEventKey(record.Webhook.Name, sequence))
	}
}

func putWebhook(tx txn.Tx, record *logv1.WebhookRecord) {
	tx.State.PutEntry(&logv1.Entry{Key: state.EntryWebhook.Key(record.Webhook.Name), Revision: tx.Revision, Item: &logv1.Entry_Webhook{Webhook: record}})
}

// copyWebhookRecord returns a record whose status may be changed.
func copyWebhookRecord(old *logv1.WebhookRecord) *logv1.WebhookRecord {
	return &logv1.WebhookRecord{
		Webhook: old.Webhook, Status: proto.CloneOf(old.Status), Added: old.Added, Owner: old.Owner, Announced: old.Announced,
		HasOnlyFinal: old.HasOnlyFinal,
	}
}

// lastSequence returns the sequence number of a webhook's newest event.
func lastSequence(status *apiv1.WebhookStatus) uint64 {
	return status.Delivered + uint64(status.Backlog)
}
