package contact

import (
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// returningRoute has controllers that are all down, until c2 returns. Calls to the others are refused or get no answer.
type returningRoute struct {
	Route
	refuses  bool
	returned atomic.Bool
	// resets is set while the next call to c2 meets a connection to its former machine.
	resets atomic.Bool
}

func (r *returningRoute) Sync(ctx context.Context, address string, _ *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	switch {
	case address == "c2" && r.returned.Load() && r.resets.Swap(false):
		return nil, syscall.ECONNRESET
	case address == "c2" && r.returned.Load():
		wake.Sleep(ctx, 10*time.Millisecond)
		return &nodev1.SyncResponse{Grant: &nodev1.Grant{}}, nil
	case r.refuses:
		return nil, syscall.ECONNREFUSED
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestTheEndOfAnOutageEndsBackOffAndWaiting(t *testing.T) {
	for _, refuses := range []bool{true, false} {
		for outage := time.Minute; outage < 80*time.Second; outage += 1300 * time.Millisecond {
			synctest.Test(t, func(t *testing.T) {
				route, responses := &returningRoute{refuses: refuses}, new(atomic.Int64)
				hooks := countingHooks(responses)
				hooks.OutageEnded = wake.NewSignal()
				c := newClient(t, route, nil)
				go func() { _ = c.RunSync(t.Context(), hooks) }()
				time.Sleep(outage)
				route.returned.Store(true)
				hooks.OutageEnded.Notify()
				time.Sleep(100 * time.Millisecond)
				if responses.Load() == 0 {
					t.Errorf("refused connections: %t; no grant at once after an outage of %v", refuses, outage)
				}
			})
		}
	}
}

func TestAFailedCallAfterAnOutageIsRepeatedBeforeTheFencingDeadline(t *testing.T) {
	for outage := time.Minute; outage < 90*time.Second; outage += 1300 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			route, responses := &returningRoute{}, new(atomic.Int64)
			hooks := countingHooks(responses)
			hooks.OutageEnded = wake.NewSignal()
			c := newClient(t, route, nil)
			go func() { _ = c.RunSync(t.Context(), hooks) }()
			time.Sleep(outage)
			route.resets.Store(true)
			route.returned.Store(true)
			hooks.OutageEnded.Notify()
			time.Sleep(2100 * time.Millisecond)
			if responses.Load() == 0 {
				t.Errorf("no grant 2 s after an outage of %v", outage)
			}
		})
	}
}
