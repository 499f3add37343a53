package notify

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// maxUserWebhooks bounds all users' webhooks together. Every event is compared with each, and each has a backlog.
	maxUserWebhooks = 64
	// maxWebhooksPerUser keeps one user from taking them all.
	maxWebhooksPerUser = 4
	// maxOrigins bounds the list that an event's webhook is compared with.
	maxOrigins = 64
)

var origin = lazyregexp.New(`^https?://([a-z0-9.-]{1,253}|\[[0-9a-f:]{2,39}\])(:[0-9]{1,5})?$`)

// CheckWebhookOrigins refuses a malformed Settings.user_webhook_origins.
func CheckWebhookOrigins(origins []string) *apiv1.ErrorDetail {
	if len(origins) > maxOrigins {
		return txn.Refuse("CONFIGURATION_INVALID", "user_webhook_origins", "user_webhook_origins has %d entries; the limit is %d", len(origins), maxOrigins)
	}
	for _, each := range origins {
		if !origin.MatchString(each) {
			return txn.Refuse("CONFIGURATION_INVALID", "user_webhook_origins",
				"%.100q in user_webhook_origins is no origin: write https://HOST or https://HOST:PORT, in lower case and without a path", each)
		}
	}
	return nil
}

// isAllowedForUsers needs no URL parser: an origin has no "/" or "@" after its scheme, so the slash behind it ends the URL's host.
func isAllowedForUsers(v *state.View, url string) bool {
	return slices.ContainsFunc(v.Settings().GetUserWebhookOrigins(), func(each string) bool { return strings.HasPrefix(url+"/", each+"/") })
}

// MayManageWebhook reports whether a caller may list, replace and remove a webhook.
func MayManageWebhook(v *state.View, p *apiv1.Principal, record *logv1.WebhookRecord) bool {
	isOwner := record.Owner != nil && p.GetKind() == apiv1.PrincipalKind_PRINCIPAL_KIND_USER && p.Uid == record.Owner.Uid
	return access.IsAdmin(v, p) || isOwner && len(p.Accounts) == 0
}

// CheckWebhookURL refuses a URL to which a caller may not make the controllers post.
func CheckWebhookURL(v *state.View, p *apiv1.Principal, url string) *apiv1.ErrorDetail {
	origins := v.Settings().GetUserWebhookOrigins()
	switch {
	case access.IsAdmin(v, p) || isAllowedForUsers(v, url):
		return nil
	case len(origins) == 0:
		return txn.Refuse("PERMISSION_DENIED", "url", "only an admin may add webhooks, unless the setting user_webhook_origins lists the receiver")
	}
	return txn.Refuse("PERMISSION_DENIED", "url", "users' webhooks may only post to %s; ask an admin to extend user_webhook_origins", strings.Join(origins, ", "))
}

func checkWebhookRights(v *state.View, p *apiv1.Principal, c *logv1.ChangeWebhook) *apiv1.ErrorDetail {
	if access.IsAdmin(v, p) || v.Level() < level.PipelineEvents {
		return access.RequireAdmin(v, p, "manage webhooks")
	}
	settings := c.GetAdd().GetWebhook()
	old := v.Webhook(settings.GetName() + c.GetRemove())
	isOwn := func(record *logv1.WebhookRecord) bool { return MayManageWebhook(v, p, record) }
	isUsers := func(record *logv1.WebhookRecord) bool { return !isAdmins(record) }
	switch {
	case len(p.Accounts) > 0:
		return txn.Refuse("PERMISSION_DENIED", "user "+p.Name, "a webhook gets events of all its user's jobs, so a token that is restricted to accounts may not manage one")
	case old != nil && !isOwn(old):
		return txn.Refuse("PERMISSION_DENIED", "webhook "+old.Webhook.Name, "webhook %s is not yours: only its owner or an admin may change it", old.Webhook.Name)
	case settings == nil:
		return nil
	case settings.MaxBacklog > defaultWebhookBacklog:
		return txn.Refuse("WEBHOOK_INVALID", "max_backlog", "only an admin may set a backlog of more than %d events", defaultWebhookBacklog)
	case old == nil && (countWebhooks(v, isOwn) >= maxWebhooksPerUser || countWebhooks(v, isUsers) >= maxUserWebhooks):
		return txn.Refuse("WEBHOOKS_TOO_MANY", "webhooks", "a user may have %d webhooks, and all users together %d: remove one first", maxWebhooksPerUser, maxUserWebhooks)
	}
	return CheckWebhookURL(v, p, settings.Url)
}

func isAdmins(record *logv1.WebhookRecord) bool { return record.Owner == nil }

func countWebhooks(v *state.View, counts func(*logv1.WebhookRecord) bool) (n int) {
	for record := range v.Webhooks() {
		if counts(record) {
			n++
		}
	}
	return n
}
