package peers

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// leasedPeers all have the same time left of their leases.
type leasedPeers struct {
	fakePeers
	leftMS atomic.Uint64
}

func (p *leasedPeers) Lease(_ context.Context, address string) (*nodev1.LeaseResponse, error) {
	return &nodev1.LeaseResponse{Node: address, LeftMs: p.leftMS.Load()}, nil
}

func TestTheEndOfAnOutageIsNoticedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, boot := new(leasedPeers), time.Now()
		var noticed atomic.Int64
		client.leftMS.Store(9000)
		poller := NewPoller(PollerConfig{
			Client:      client,
			Now:         func() time.Duration { return time.Since(boot) },
			NextPoll:    func() (Poll, bool) { return Poll{threeNodes(), 6 * time.Second}, true },
			Extend:      func(time.Duration, *nodev1.PeerBook) {},
			OutageEnded: func() { noticed.Add(1) },
		})
		go poller.Run(t.Context(), 0)
		for _, phase := range []struct {
			leftMS uint64
			want   int64
		}{{9000, 0}, {0, 0}, {9000, 1}} {
			client.leftMS.Store(phase.leftMS)
			time.Sleep(time.Minute + time.Millisecond)
			if noticed.Load() != phase.want {
				t.Errorf("peers have %d ms left: noticed %d times, want %d", phase.leftMS, noticed.Load(), phase.want)
			}
		}
	})
}
