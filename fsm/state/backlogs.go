package state

import (
	"iter"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// maxWebhookWindow bounds what the next leader repeats; a larger value means fewer log entries.
const maxWebhookWindow = 256

// WebhookWindow returns how many events the leader may post before it acknowledges them. Those oldest events of a backlog keep their
// sequence numbers. Delivered events occupy the backlog until they are acknowledged, so a small backlog has a small window.
func WebhookWindow(w *apiv1.Webhook) uint64 { return uint64(min(maxWebhookWindow, w.MaxBacklog/4)) }

// UserMail yields the entries of the waiting messages about a user's jobs, oldest first.
func (v *View) UserMail(uid uint32) iter.Seq[*logv1.Entry] {
	prefix := mailPrefix(uid)
	return func(yield func(*logv1.Entry) bool) {
		for key, entry := range v.entries.From(prefix) {
			if !strings.HasPrefix(key, prefix) || !yield(entry) {
				return
			}
		}
	}
}
