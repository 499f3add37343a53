package peers

import (
	"context"
	"sync"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// pollsPerWindow is how many polls begin in one fence window.
const pollsPerWindow = 3

// Poll is the input of one round of questions.
type Poll struct {
	Peers       *nodev1.PeerBook
	FenceWindow time.Duration
}

// PollerConfig is the input of a Poller.
type PollerConfig struct {
	Client witness.Peers
	// Now is the boot-time clock.
	Now func() time.Duration
	// NextPoll returns false unless the node has self-fencing work and no lease. It reads that and the Poll atomically.
	NextPoll func() (Poll, bool)
	// Extend is called when so many peers have no lease that the leader declares no node lost before the deadline.
	Extend func(deadline time.Duration, asked *nodev1.PeerBook)
	// OutageEnded is called when a peer that had no lease has one again. It must not block.
	OutageEnded func()
}

// Poller keeps self-fencing work alive through an outage of the control plane.
type Poller struct {
	cfg       PollerConfig
	leaseLost wake.Signal
	peers     *leaseWatch

	mu sync.Mutex
	// cancel ends the current poll.
	cancel context.CancelFunc
}

// NewPoller returns a poller that begins as if the lease had just been lost: that of an earlier agent may have been.
func NewPoller(cfg PollerConfig) *Poller {
	p := &Poller{cfg: cfg, leaseLost: wake.NewSignal(), cancel: func() {}}
	p.peers = &leaseWatch{Peers: cfg.Client, regained: cfg.OutageEnded, without: map[string]bool{}}
	p.LeaseLost()
	return p
}

// LeaseLost starts polling.
func (p *Poller) LeaseLost() { p.leaseLost.Notify() }

// LeaseRenewed ends the current poll.
func (p *Poller) LeaseRenewed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
}

// Run polls after each loss of the lease, until ctx ends. It first waits for one poll interval of startWindow, in which a
// restarted agent normally gets a lease; pass 0 if the deadline may be close.
func (p *Poller) Run(ctx context.Context, startWindow time.Duration) {
	wake.Sleep(ctx, startWindow/pollsPerWindow)
	for p.leaseLost.Wait(ctx) {
		for p.pollOnce(ctx) {
		}
		p.peers.forget()
	}
}

// pollOnce asks for at most one fence window. It returns false if no further poll is needed.
func (p *Poller) pollOnce(ctx context.Context) bool {
	// The poll can be cancelled before NextPoll checks the lease, so no renewal falls between the two.
	pollCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.mu.Lock()
	p.cancel = cancel
	p.mu.Unlock()
	poll, needed := p.cfg.NextPoll()
	if !needed || poll.FenceWindow == 0 || ctx.Err() != nil {
		return false
	}
	pollCtx, stopTimeout := context.WithTimeout(pollCtx, poll.FenceWindow)
	defer stopTimeout()
	began := p.cfg.Now()
	if deadline, ok := witness.GoOn(pollCtx, p.peers, poll.Peers, poll.FenceWindow, p.cfg.Now); ok {
		p.cfg.Extend(deadline, poll.Peers)
	}
	return wake.Sleep(ctx, poll.FenceWindow/pollsPerWindow-(p.cfg.Now()-began))
}
