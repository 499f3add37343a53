package localsets

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// holdReport is how long a report waits for news. The node then repeats it.
const holdReport = 30 * time.Second

// policy decides what the nodes of an attempt do, from their latest reports. It is pure.
type policy interface {
	// take replaces a slot's report, and returns whether the plan of every slot may have changed. Otherwise only that of its holder has.
	take(*nodev1.LocalReport) (affectsAll bool)
	holderOf(slot uint32) uint32
	// plan is called only for a slot that has reported.
	plan(slot uint32) *nodev1.LocalPlan
}

// coordinator runs a policy on an attempt's first node. Its memory is disposable: the nodes' next reports rebuild it.
type coordinator struct {
	mu     sync.Mutex
	policy policy
	// changed has a signal for each slot, so that a report does not wake thousands of nodes.
	changed []wake.Signal
}

func newCoordinator(p policy, slots uint32) *coordinator {
	c := &coordinator{policy: p, changed: make([]wake.Signal, slots)}
	for i := range c.changed {
		c.changed[i] = wake.NewSignal()
	}
	return c
}

// exchange takes a report, and returns the node's plan as soon as that has something new.
// It also returns when another report replaces this one: if that is an abandoned one that came late, the node corrects it at once.
func (c *coordinator) exchange(ctx context.Context, report *nodev1.LocalReport) *nodev1.LocalPlan {
	ctx, cancel := context.WithTimeout(ctx, holdReport)
	defer cancel()
	changed := c.take(report)
	for {
		c.mu.Lock()
		plan, isReplaced := c.policy.plan(report.Slot), c.changed[report.Slot] != changed
		c.mu.Unlock()
		hasOtherPin := report.Pinned != nil && setOf(plan.Pinned) != setOf(report.Pinned)
		isNew := plan.Fetch != nil || hasOtherPin || setOf(plan.Replicated).compare(setOf(report.Replicated)) > 0
		if isNew || isReplaced || !changed.Wait(ctx) {
			return plan
		}
	}
}

// take returns a new signal for the report's slot. An abandoned exchange may still wait for the old one, and would swallow it.
func (c *coordinator) take(report *nodev1.LocalReport) wake.Signal {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed[report.Slot].Notify()
	c.changed[report.Slot] = wake.NewSignal()
	if c.policy.take(report) {
		for _, signal := range c.changed {
			signal.Notify()
		}
	} else {
		c.changed[c.policy.holderOf(report.Slot)].Notify()
	}
	return c.changed[report.Slot]
}
