package contact

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

const ms = time.Millisecond

// timedRoute notes when Syncs arrive. It holds a Sync for its hold time, or for commitTime if the Sync has reports.
type timedRoute struct {
	Route
	commitTime time.Duration
	began      time.Time

	mu       sync.Mutex
	arrivals []time.Duration
}

func (r *timedRoute) Sync(ctx context.Context, _ string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	r.mu.Lock()
	r.arrivals = append(r.arrivals, time.Since(r.began))
	r.mu.Unlock()
	hold := time.Duration(req.GetHoldMs()) * ms
	if len(req.GetReports()) > 0 {
		hold = r.commitTime
	}
	if !wake.Sleep(ctx, hold) {
		return nil, ctx.Err()
	}
	return &nodev1.SyncResponse{}, nil
}

func TestNewsTravelsTogetherButIsNeverHeldForLong(t *testing.T) {
	// The first Sync leaves at 0. The node has news at 10, 20 and 30 ms.
	for name, c := range map[string]struct {
		busyFor, commitTime time.Duration
		want                []time.Duration
	}{
		"a quiet node sends at once":       {want: []time.Duration{0, 10 * ms, 20 * ms, 30 * ms}},
		"work under way is waited for":     {busyFor: 35 * ms, want: []time.Duration{0, 35 * ms}},
		"endless work is not":              {busyFor: time.Hour, want: []time.Duration{0, 10*ms + maxBatchWait}},
		"reports are not sent twice":       {commitTime: 200 * ms, want: []time.Duration{0, 200 * ms}},
		"a commit that hangs is overtaken": {commitTime: time.Hour, want: []time.Duration{0, 3000 * ms / holdShare}},
	} {
		synctest.Test(t, func(t *testing.T) {
			route := &timedRoute{commitTime: c.commitTime, began: time.Now()}
			hooks := countingHooks(new(atomic.Int64))
			hooks.NewsExpectedFor = func() time.Duration { return c.busyFor - time.Since(route.began) }
			newSync := hooks.NewSync
			hooks.NewSync = func(address string) Sync {
				next := newSync(address)
				if c.commitTime > 0 && time.Since(route.began) == 0 {
					next.Request.Reports = []*logv1.TaskReport{{JournalId: 1}}
				}
				return next
			}
			client := newClient(t, route, nil)
			go func() { _ = client.RunSync(t.Context(), hooks) }()
			for range 3 {
				time.Sleep(10 * ms)
				hooks.News.Notify()
			}
			time.Sleep(time.Second)
			route.mu.Lock()
			defer route.mu.Unlock()
			if !slices.Equal(route.arrivals, c.want) {
				t.Errorf("%s: Syncs at %v, want %v", name, route.arrivals, c.want)
			}
		})
	}
}
