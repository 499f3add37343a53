package server

import (
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestUsersListAndTestOnlyTheirOwnWebhooks(t *testing.T) {
	g := newGuarded(t, fsm.MaxLevel)
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()
	allow := func(origins ...string) {
		if _, err := g.configure(g.root, func(c *apiv1.Configuration) { c.Settings.UserWebhookOrigins = origins }); err != nil {
			t.Fatal(err)
		}
	}
	allow(receiver.URL)
	for name, owner := range map[string]*client.Client{"site": g.root, "anns": g.ann} {
		settings := &apiv1.Webhook{Name: name, Url: receiver.URL + "/hook", Secret: "whsec_" + base64.StdEncoding.EncodeToString(make([]byte, 32))}
		if _, err := owner.Webhooks().AddWebhook(t.Context(), &apiv1.AddWebhookRequest{RequestId: client.NewRequestID(), Webhook: settings}); err != nil {
			t.Fatal(err)
		}
	}
	for caller, want := range map[*client.Client][]string{g.root: {"anns", "site"}, g.ann: {"anns"}, g.bea: nil, g.otto: nil} {
		list, err := caller.Webhooks().ListWebhooks(t.Context(), &apiv1.ListWebhooksRequest{})
		var listed []string
		for _, each := range list.GetWebhooks() {
			listed = append(listed, each.Webhook.Name)
		}
		if err != nil || !slices.Equal(listed, want) {
			t.Errorf("listed %q, want %q: %v", listed, want, err)
		}
		for _, name := range []string{"anns", "site"} {
			if _, err := caller.Webhooks().TestWebhook(t.Context(), &apiv1.TestWebhookRequest{Name: name}); (err == nil) != slices.Contains(want, name) {
				t.Errorf("a test of %s by the owner of %q: %v", name, want, err)
			}
		}
	}
	allow()
	if _, err := g.ann.Webhooks().TestWebhook(t.Context(), &apiv1.TestWebhookRequest{Name: "anns"}); errdetail.Reason(err) != "PERMISSION_DENIED" {
		t.Errorf("a test after the origin was removed: %v", err)
	}
}
