package contact

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// restingRoute lets an agent rest for 4 s whenever it may.
type restingRoute struct {
	fakeRoute
	isDown atomic.Bool
	calls  atomic.Int64
	// isLateOnce has the next Sync granted a second after it is overdue, which ends isDown; late then receives its address.
	isLateOnce atomic.Bool
	late       chan string
	// dead is the address of one controller that is down, and inUse that of the last Sync that might rest.
	dead, inUse atomic.Value
}

func (r *restingRoute) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	r.calls.Add(1)
	switch {
	case r.isLateOnce.Swap(false):
		deadline, _ := ctx.Deadline()
		time.Sleep(time.Until(deadline) - LateResponseWindow + time.Second)
		r.isDown.Store(false)
		r.inUse.Store("")
		r.late <- address
		return &nodev1.SyncResponse{Grant: &nodev1.Grant{}}, nil
	case r.isDown.Load() || r.dead.Load() == address:
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case req.GetMayRest():
		r.inUse.Store(address)
		return &nodev1.SyncResponse{Grant: &nodev1.Grant{}, RestMs: 4000}, nil
	}
	return r.fakeRoute.Sync(ctx, address, req)
}

// callsIn counts the calls in the coming period.
func (r *restingRoute) callsIn(d time.Duration) int64 {
	before := r.calls.Load()
	time.Sleep(d)
	synctest.Wait()
	return r.calls.Load() - before
}

func runPaced(t *testing.T, nodes uint32) (route *restingRoute, wakeups, news wake.Signal) {
	route, wakeups = &restingRoute{late: make(chan string)}, wake.NewSignal()
	client, hooks := newClient(t, route, nil), countingHooks(new(atomic.Int64))
	client.cfg.Wakeups = wakeups
	plain := hooks.NewSync
	hooks.NewSync = func(address string) Sync {
		next := plain(address)
		if next.Pace = PaceFor(10*time.Second, nodes); !route.isDown.Load() {
			next.LeaseLeft = 6 * time.Second
		}
		return next
	}
	go func() { _ = client.RunSync(t.Context(), hooks) }()
	time.Sleep(time.Minute)
	return route, wakeups, hooks.News
}

func TestAnIdleAgentSyncsFifteenTimesAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		route, _, _ := runPaced(t, 100)
		if calls := route.callsIn(10 * time.Minute); calls < 150 || calls > 155 {
			t.Errorf("%d calls in ten minutes", calls)
		}
	})
}

func TestARestingAgentSyncsAtOnceWhenEitherSideHasNews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		route, wakeups, news := runPaced(t, 100)
		for _, signal := range []wake.Signal{wakeups, news} {
			before := route.calls.Load()
			signal.Notify()
			if route.callsIn(10 * time.Millisecond); route.calls.Load() != before+1 {
				t.Errorf("%d calls followed", route.calls.Load()-before)
			}
			time.Sleep(9 * time.Second)
		}
	})
}

func TestAgentsOfALargeClusterBackOffFurtherInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for nodes, want := range map[uint32]struct{ least, most int64 }{100: {44, 90}, 10_000: {2, 8}} {
			route, _, _ := runPaced(t, nodes)
			route.isDown.Store(true)
			time.Sleep(time.Minute)
			if calls := route.callsIn(time.Minute); calls < want.least || calls > want.most {
				t.Errorf("with %d nodes there were %d calls in a minute", nodes, calls)
			}
		}
	})
}

func TestAgentsOfALargeClusterDoNotHurryWhenAnOutageBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		route, _, _ := runPaced(t, 10_000)
		route.isDown.Store(true)
		if calls := route.callsIn(15 * time.Second); calls == 0 || calls > 4 {
			t.Errorf("%d calls in the first 15 s", calls)
		}
	})
}

func TestAfterALongOutageAnAgentFindsTheOneControllerThatIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, dead := range []string{"c1", "c2"} {
			route, _, _ := runPaced(t, 10_000)
			route.isDown.Store(true)
			time.Sleep(10 * time.Minute)
			route.inUse.Store("")
			route.dead.Store(dead)
			route.isDown.Store(false)
			if route.callsIn(longestRetryLeases * 10 * time.Second); route.inUse.Load() == "" {
				t.Errorf("no Sync within the longest pause, while %s stays down", dead)
			}
		}
	})
}

func TestOnlyAgentsOfALargeClusterReturnToTheirHomeController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for nodes, returns := range map[uint32]bool{100: false, 5000: true} {
			route, _, _ := runPaced(t, nodes)
			home := route.inUse.Load()
			route.dead.Store(home)
			if calls := route.callsIn(10 * time.Minute); route.inUse.Load() == home || calls > 150+2*600/25 { // two probes in 25 s
				t.Errorf("%d nodes: %v is in use after %d calls without %v", nodes, route.inUse.Load(), calls, home)
			}
			route.dead.Store("")
			if route.callsIn(3 * time.Minute); (route.inUse.Load() == home) != returns {
				t.Errorf("%d nodes: %v is in use, and the home is %v", nodes, route.inUse.Load(), home)
			}
		}
	})
}

func TestALateGrantEndsTheBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		route, _, _ := runPaced(t, 10_000)
		route.isDown.Store(true)
		time.Sleep(time.Minute)
		route.isLateOnce.Store(true)
		granting := <-route.late
		if route.callsIn(5 * time.Second); route.inUse.Load() != granting {
			t.Errorf("%q is in use 5 s after the grant of %s", route.inUse.Load(), granting)
		}
	})
}
