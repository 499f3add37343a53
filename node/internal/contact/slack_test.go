package contact

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// slowRoute answers each Sync a while after the end of its hold.
type slowRoute struct {
	Route
	delay atomic.Int64
}

func (r *slowRoute) Sync(ctx context.Context, _ string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	wake.Sleep(ctx, time.Duration(req.GetHoldMs())*time.Millisecond+time.Duration(r.delay.Load()))
	return &nodev1.SyncResponse{}, ctx.Err()
}

func TestASlowControllerIsLeftOnlyIfItWasPromptOrTheLeaseIsShort(t *testing.T) {
	const slow, slower = 800 * time.Millisecond, 2 * time.Second
	for name, c := range map[string]struct {
		delays    []time.Duration
		leaseLeft time.Duration
		leaves    bool
	}{
		"it was prompt":        {[]time.Duration{0, slower}, 8 * time.Second, true},
		"it was slow":          {[]time.Duration{slow, slower}, 8 * time.Second, false},
		"it was slow long ago": {[]time.Duration{slow, 0, slower}, 8 * time.Second, true},
		"the lease is short":   {[]time.Duration{slow, slower}, 6 * time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			route, hooks, left := new(slowRoute), countingHooks(new(atomic.Int64)), new(atomic.Bool)
			newSync := hooks.NewSync
			hooks.NewSync = func(address string) Sync {
				next := newSync(address)
				next.LeaseLeft = c.leaseLeft
				return next
			}
			hooks.Failed = func(string) { left.Store(true) }
			client := newClient(t, route, nil)
			go func() { _ = client.RunSync(t.Context(), hooks) }()
			for _, delay := range c.delays {
				route.delay.Store(int64(delay))
				time.Sleep(time.Minute)
			}
			if left.Load() != c.leaves {
				t.Errorf("%s: left is %t", name, left.Load())
			}
		})
	}
}
