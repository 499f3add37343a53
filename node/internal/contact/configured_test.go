package contact

import (
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/internal/membership"
)

// newMovedClient returns the client of a node that has learned three old controllers, and whose configuration names the one that runs.
func newMovedClient(t *testing.T, node int, isRestarted bool) *Client {
	route := new(movedRoute)
	route.moved.Store(true)
	c := newClient(t, route, nil)
	cfg := membership.Config{Dir: t.TempDir(), Node: fmt.Sprint("n", node), Addresses: []string{"new:2"}, Log: slog.New(slog.DiscardHandler)}
	load := func() {
		var err error
		if c.cfg.Members, err = membership.Load(cfg); err != nil {
			t.Fatal(err)
		}
	}
	load()
	c.cfg.Members.Apply(membership.Response{Members: []*apiv1.Member{{ApiAddress: "old:1"}, {ApiAddress: "old:2"}, {ApiAddress: "old:3"}}})
	if isRestarted {
		c.cfg.Members.Save()
		load()
	}
	return c
}

func TestTheConfiguredAddressIsSyncedWithWhenNoMemberAnswers(t *testing.T) {
	for node := range 12 {
		synctest.Test(t, func(t *testing.T) {
			c, responses := newMovedClient(t, node, false), new(atomic.Int64)
			go func() { _ = c.RunSync(t.Context(), countingHooks(responses)) }()
			time.Sleep(13 * time.Second) // three silent Syncs
			if responses.Load() == 0 {
				t.Errorf("n%d has no response", node)
			}
		})
	}
}

func TestARestartedAgentJoinsAtANewAddressWithinHalfALease(t *testing.T) {
	for node := range 12 {
		synctest.Test(t, func(t *testing.T) {
			c, began := newMovedClient(t, node, true), time.Now()
			admission, err := c.Join(t.Context(), applicant(&apiv1.NodeSpec{}))
			if took := time.Since(began); err != nil || admission.Address != "new:2" || took > 5*time.Second {
				t.Errorf("n%d joined at %q after %v: %v", node, admission.Address, took, err)
			}
			if next := c.cfg.Members.Select(); next != "new:2" {
				t.Errorf("n%d goes on with %s", node, next)
			}
		})
	}
}

func TestCommandsUseAConfiguredAddressOnlyOnceItHasAnswered(t *testing.T) {
	for answering, isKept := range map[string]bool{"old:1": false, "new:2": true} {
		members := newMovedClient(t, 0, false).cfg.Members
		for range 3 {
			members.Select()
			members.Rotate()
		}
		if members.Select() != "new:2" || slices.Contains(members.Controllers(), "new:2") {
			t.Fatalf("Syncs go to %s, commands to %v", members.InUse(), members.Controllers())
		}
		members.Apply(membership.Response{Address: answering})
		if _, count := members.Rotate(); slices.Contains(members.Controllers(), "new:2") != isKept || (count == 4) != isKept {
			t.Errorf("after an answer of %s there are %d controllers, and commands go to %v", answering, count, members.Controllers())
		}
	}
}
