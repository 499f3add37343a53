package main

import (
	"context"
	"sync"

	"github.com/muster-hpc/muster/fsm/level"
)

// lead does the leader's work for one term: the control loops, and beside them the deliveries to webhooks and of mail,
// the watch on what needs a person, and the calls of the pools' providers.
func (c *controller) lead(ctx context.Context, term uint64) error {
	// The start checks the whole log. A raise at its end may not have been committed.
	if err := level.CheckRunnable(c.member.View().Level()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var deliveries sync.WaitGroup
	deliveries.Go(func() { c.server.DeliverWebhooks(ctx, term) })
	deliveries.Go(func() { c.server.DeliverMail(ctx, term) })
	deliveries.Go(func() { c.server.WatchAttention(ctx, term, c.monitoring.reportAttention) })
	deliveries.Go(func() { c.callProviders(ctx, term) })
	err := c.control.Lead(ctx, term)
	cancel()
	deliveries.Wait()
	return err
}
