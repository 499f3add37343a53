package contact

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/membership"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// movedRoute has one controller that answers, at new:2, once it has moved there. Calls to old addresses hang, unless they are refused.
type movedRoute struct {
	Route
	refuses bool
	moved   atomic.Bool
}

func (r *movedRoute) call(ctx context.Context, address string) error {
	switch {
	case address == "new:2" && r.moved.Load():
		wake.Sleep(ctx, 10*time.Millisecond)
		return nil
	case r.refuses || address == "new:1":
		return syscall.ECONNREFUSED
	}
	<-ctx.Done()
	return ctx.Err()
}

func (r *movedRoute) Sync(ctx context.Context, address string, _ *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	if err := r.call(ctx, address); err != nil {
		return nil, err
	}
	return &nodev1.SyncResponse{Grant: &nodev1.Grant{}}, nil
}

func (r *movedRoute) Join(ctx context.Context, address string, _ *nodev1.JoinRequest) (*nodev1.JoinResponse, error) {
	return &nodev1.JoinResponse{}, r.call(ctx, address)
}

// expectContactOnAnnouncement runs an agent until its controllers have moved. The node's name decides its order of controllers.
func expectContactOnAnnouncement(t *testing.T, patience time.Duration, run func(context.Context, *Client, *atomic.Int64)) {
	old := []string{"old:1", "old:2", "old:3"}
	for name, test := range map[string]struct {
		known, announced []string
		refuses          bool
	}{
		"silent":          {known: old, announced: []string{"new:2"}},
		"refused":         {known: old, announced: []string{"new:2"}, refuses: true},
		"partly moved":    {known: old, announced: []string{"old:3", "new:1", "new:2"}},
		"known, not used": {known: slices.Concat(old, []string{"new:2"}), announced: []string{"new:2"}, refuses: true},
	} {
		for node := range 12 {
			synctest.Test(t, func(t *testing.T) {
				route, responses := &movedRoute{refuses: test.refuses}, new(atomic.Int64)
				c := newClient(t, route, nil)
				members, err := membership.Load(membership.Config{
					Dir: t.TempDir(), Node: fmt.Sprint("n", node), Addresses: test.known, Log: slog.New(slog.DiscardHandler),
				})
				if err != nil {
					t.Fatal(err)
				}
				c.cfg.Members = members
				go run(t.Context(), c, responses)
				time.Sleep(12*time.Second + time.Duration(node)*700*time.Millisecond)
				route.moved.Store(true)
				members.AddAddresses(test.announced)
				time.Sleep(patience)
				if responses.Load() == 0 {
					t.Errorf("%s: n%d has no response %v after the announcement", name, node, patience)
				}
			})
		}
	}
}

func TestAnnouncedAddressesAreSyncedWithAtOnce(t *testing.T) {
	expectContactOnAnnouncement(t, 100*time.Millisecond, func(ctx context.Context, c *Client, responses *atomic.Int64) {
		_ = c.RunSync(ctx, countingHooks(responses))
	})
}

func TestAnnouncedAddressesAreJoinedAtOnce(t *testing.T) {
	expectContactOnAnnouncement(t, 200*time.Millisecond, func(ctx context.Context, c *Client, responses *atomic.Int64) {
		if _, err := c.Join(ctx, applicant(&apiv1.NodeSpec{})); err == nil {
			responses.Add(1)
		}
	})
}
