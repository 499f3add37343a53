package attention

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// announceAfter lets a controller or an agent restart without a message.
	announceAfter = time.Minute
	// forgetAfter keeps a matter that comes and goes to one message. It also gives a new leader the time to raise the
	// alarms of the old one again.
	forgetAfter = 10 * time.Minute
	// keyWords of its message tell an alarm from the others.
	keyWords = 4
)

// Announcer decides when webhooks hear of the cluster's matters. Jobs are left out: Apply announces an intervention
// when it sets one. An Announcer belongs to one leader term, and its zero value is ready.
type Announcer struct {
	// presentSince has the matters of the last list, and goneSince the announced ones that it lacked.
	presentSince, goneSince map[string]time.Time
}

// Next takes the present list, and returns the command that brings the webhooks up to date; nil if they are.
func (a *Announcer) Next(list *apiv1.Attention, webhooks iter.Seq[*logv1.WebhookRecord], now time.Time) *logv1.AnnounceAttention {
	matters := a.findLasting(list, now)
	var listeners []*logv1.WebhookRecord
	for record := range webhooks {
		selectsCluster := slices.ContainsFunc(record.Webhook.EventTypes, func(t string) bool { return strings.HasPrefix(t, "cluster.") })
		if selectsCluster && record.Owner == nil {
			listeners = append(listeners, record)
		}
	}
	a.keepAnnounced(matters, listeners, now)
	if !slices.ContainsFunc(listeners, func(record *logv1.WebhookRecord) bool { return isBehind(record, matters) }) {
		return nil
	}
	command := &logv1.AnnounceAttention{}
	for _, key := range slices.Sorted(maps.Keys(matters)) {
		command.Matters = append(command.Matters, &logv1.AnnounceAttention_Matter{Key: key, Item: matters[key]})
	}
	return command
}

// findLasting returns, by key, the items that every list has had for announceAfter.
func (a *Announcer) findLasting(list *apiv1.Attention, now time.Time) map[string]*apiv1.AttentionItem {
	lasting, presentSince := map[string]*apiv1.AttentionItem{}, map[string]time.Time{}
	for _, item := range list.Items {
		if item.Kind == apiv1.AttentionItem_KIND_JOBS {
			continue
		}
		key := keyOf(item)
		presentSince[key] = timeOr(a.presentSince, key, now)
		if now.Sub(presentSince[key]) >= announceAfter {
			lasting[key] = item
		}
	}
	a.presentSince = presentSince
	return lasting
}

// keepAnnounced adds to matters, without an item, the announced keys that have not been gone for forgetAfter.
func (a *Announcer) keepAnnounced(matters map[string]*apiv1.AttentionItem, listeners []*logv1.WebhookRecord, now time.Time) {
	goneSince := map[string]time.Time{}
	for _, record := range listeners {
		for _, key := range record.Announced {
			if _, isPresent := a.presentSince[key]; !isPresent {
				goneSince[key] = timeOr(a.goneSince, key, now)
			}
			isForgotten := now.Sub(timeOr(goneSince, key, now)) >= forgetAfter
			if matters[key] == nil && !isForgotten {
				matters[key] = nil
			}
		}
	}
	a.goneSince = goneSince
}

func timeOr(times map[string]time.Time, key string, fallback time.Time) time.Time {
	if at, isKnown := times[key]; isKnown {
		return at
	}
	return fallback
}

// isBehind reports whether a webhook has a matter to hear of or to forget.
func isBehind(record *logv1.WebhookRecord, matters map[string]*apiv1.AttentionItem) bool {
	var wanted []string
	for key, item := range matters {
		if item != nil || slices.Contains(record.Announced, key) {
			wanted = append(wanted, key)
		}
	}
	slices.Sort(wanted)
	return !slices.Equal(wanted, record.Announced)
}

// keyOf identifies a matter. One that has only a message is known by the first words of that. Counts and times are left
// out, because they change while the matter lasts.
func keyOf(item *apiv1.AttentionItem) string {
	words := []string{item.Reason + item.Name}
	if words[0] == "" {
		isNumber := func(word string) bool { return strings.IndexAny(word, "0123456789") == 0 }
		words = slices.DeleteFunc(strings.Fields(item.Message), isNumber)
	}
	return item.Kind.String() + " " + strings.Join(words[:min(len(words), keyWords)], " ")
}
