package contact

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

const testLease = 10 * time.Second

// grantingRoute stands for the controllers and for the node's lease. A controller that is cut off answers without a grant.
type grantingRoute struct {
	Route
	mu        sync.Mutex
	cutOff    map[string]bool
	leaseEnd  time.Time
	leastLeft time.Duration
}

func (r *grantingRoute) Sync(ctx context.Context, address string, req *nodev1.SyncRequest) (*nodev1.SyncResponse, error) {
	sent, hold := time.Now(), time.Duration(req.GetHoldMs())*time.Millisecond
	r.mu.Lock()
	grants := !r.cutOff[address] && hold > 0
	if grants && time.Until(r.leaseEnd) < testLease/2 {
		hold = 50 * time.Millisecond // as a controller does for a lease that runs low
	}
	r.mu.Unlock()
	if !wake.Sleep(ctx, hold) {
		return nil, ctx.Err()
	}
	if !grants {
		return &nodev1.SyncResponse{}, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leastLeft = min(r.leastLeft, time.Until(r.leaseEnd))
	r.leaseEnd = sent.Add(testLease)
	return &nodev1.SyncResponse{Grant: &nodev1.Grant{}}, nil
}

// runWithCut cuts controllers off from the leader for a minute. It returns the least lease left at a renewal or at the end.
func runWithCut(t *testing.T, hold time.Duration, cutAll bool) (leastLeft time.Duration, moved bool) {
	route := &grantingRoute{leaseEnd: time.Now().Add(testLease), leastLeft: testLease}
	c := newClient(t, route, nil)
	newSync := func(string) Sync {
		route.mu.Lock()
		defer route.mu.Unlock()
		return Sync{
			Request:   &nodev1.SyncRequest{HoldMs: uint32(hold.Milliseconds())},
			LeaseLeft: time.Until(route.leaseEnd),
			Apply:     func(*nodev1.SyncResponse) bool { return true },
		}
	}
	hooks := Hooks{News: wake.NewSignal(), NewSync: newSync, RejoinIfAsked: func(context.Context) (bool, error) { return false, nil }}
	go func() { _ = c.RunSync(t.Context(), hooks) }()
	time.Sleep(11 * time.Second)
	first := c.cfg.Members.InUse()
	route.mu.Lock()
	route.cutOff = map[string]bool{first: true, c.cfg.Members.Standby(): cutAll}
	route.mu.Unlock()
	time.Sleep(time.Minute)
	route.mu.Lock()
	defer route.mu.Unlock()
	return min(route.leastLeft, time.Until(route.leaseEnd)), c.cfg.Members.InUse() != first
}

func TestAnAgentLeavesAControllerThatIsCutOffFromTheLeaderBeforeItsLeaseEnds(t *testing.T) {
	for _, hold := range []time.Duration{testLease / 3, testLease / 6} {
		synctest.Test(t, func(t *testing.T) {
			if left, moved := runWithCut(t, hold, false); !moved || left < time.Second {
				t.Errorf("with holds of %v: moved %t, least lease left %v", hold, moved, left)
			}
		})
	}
}

func TestAnAgentStaysWithItsControllerWhileNoneGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, moved := runWithCut(t, testLease/3, true); moved {
			t.Error("the agent moved to a controller that grants nothing either")
		}
	})
}
