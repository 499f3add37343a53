package localsets

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// fetchTries and fetchPause outlast a restart of the other agent.
	fetchTries, fetchPause = 3, time.Second
	// retryPatiences is for how many times Attempt.Patience a restart repeats a fetch. Its nodes are idle meanwhile.
	retryPatiences = 2
	// avoidFor is how long a fast address is not tried after it has failed. Not every network connects all nodes.
	avoidFor = 10 * time.Minute
	// maxYield is long enough for TCP to repeat a lost Sync. If the lease is still not renewed, the copies are not the cause. Sender and
	// receiver together must yield for less than stallTimeout.
	maxYield = 8 * time.Second
	// yieldCheck is how often a transfer asks about the lease.
	yieldCheck = 50 * time.Millisecond
)

// fetch copies the part of a plan, over the fastest network that works.
func (s *session) fetch(ctx context.Context, plan *nodev1.LocalPlan) (err error) {
	var hasProgressed atomic.Bool
	if !s.isRunning() {
		var announcer sync.WaitGroup
		defer announcer.Wait()
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		announcer.Go(func() { s.announceProgress(ctx, &hasProgressed) })
	}
	from := func(address string) error {
		yield := s.manager.courtesy.begin(ctx)
		return s.manager.peers.fetch(ctx, address, s.job(), plan.Fetch, s.store, func() {
			hasProgressed.Store(true)
			yield()
		})
	}
	for _, address := range plan.FastSources {
		if time.Since(s.failedAt[address]) < avoidFor {
			continue
		}
		if err = from(address); err == nil {
			return nil
		}
		if isUnreachable(err) && ctx.Err() == nil {
			s.log.Warn("cannot reach another node on a fast network; copying local checkpoints on another", "address", address, "err", err)
			s.failedAt[address] = time.Now()
			continue
		}
		// The network works, so the next try is on it too.
		plan = &nodev1.LocalPlan{Fetch: plan.Fetch, Source: address}
		break
	}
	var failingSince time.Time
	for try := 1; ; try++ {
		if err = from(plan.Source); err == nil {
			return nil
		}
		if try == 1 {
			failingSince = time.Now()
		}
		mayWait := s.retries() && time.Since(failingSince) < retryPatiences*s.Patience
		if mayWait {
			hasProgressed.Store(true) // The first node waits too.
		}
		if try >= fetchTries && !mayWait || !wake.Sleep(ctx, fetchPause) {
			return err
		}
	}
}

// announceProgress keeps the first node waiting for as long as a fetch makes progress.
func (s *session) announceProgress(ctx context.Context, hasProgressed *atomic.Bool) {
	for wake.Sleep(ctx, s.Patience/8) {
		if hasProgressed.Swap(false) {
			report := s.describe(nil)
			report.IsFetching = true
			_, _ = s.exchange(ctx, report) // The next one may arrive.
		}
	}
}

// courtesy makes a node's transfers yield the network while its lease is late. It is safe for concurrent use.
type courtesy struct {
	isLeaseLate func() bool

	mu sync.Mutex
	// lateSince is zero while the lease is on time.
	lateSince time.Time
}

func (c *courtesy) mustYield() bool {
	isLate := c.isLeaseLate != nil && c.isLeaseLate()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !isLate {
		c.lateSince = time.Time{}
	} else if c.lateSince.IsZero() {
		c.lateSince = time.Now()
	}
	return isLate && time.Since(c.lateSince) < maxYield
}

// begin returns the function that one transfer calls between its reads or writes.
func (c *courtesy) begin(ctx context.Context) (yield func()) {
	var checked time.Time
	return func() {
		if time.Since(checked) < yieldCheck {
			return
		}
		for c.mustYield() && wake.Sleep(ctx, yieldCheck) {
		}
		checked = time.Now()
	}
}

// yieldingWriter calls yield before each write.
type yieldingWriter struct {
	io.Writer
	yield func()
}

func (w yieldingWriter) Write(data []byte) (int, error) {
	w.yield()
	return w.Writer.Write(data)
}
