// Package repair carries out the agent's part of a node's repair: an action, or the test that follows it.
//
// Invariant: one phase runs at a time, and is cancelled when the controllers no longer order it. Nothing is stored, so a restarted agent
// runs an unfinished phase again. The controllers decide what runs; see fsm/internal/repair.
package repair

import (
	"context"
	"log/slog"
	"sync"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Config is the input of a Runner.
type Config struct {
	// Act and Test run the two phases. Test has published the node's conditions when it returns.
	Act, Test func(context.Context, *apiv1.NodeRepair) error
	// Finished is called when there is a new Result.
	Finished func()
	Log      *slog.Logger
}

// Runner runs the phases that are ordered. Its methods are safe for concurrent use.
type Runner struct {
	cfg Config
	due wake.Signal

	mu     sync.Mutex
	order  *apiv1.NodeRepair
	cancel context.CancelFunc
	result *apiv1.RepairResult
}

// New returns a Runner without an order.
func New(cfg Config) *Runner { return &Runner{cfg: cfg, due: wake.NewSignal(), cancel: func() {}} }

// Order takes the order of a response; nil if it has none.
func (r *Runner) Order(order *apiv1.NodeRepair) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if order.GetSerial() != r.order.GetSerial() {
		r.cancel()
		r.order, r.result = order, nil
		r.due.Notify()
	}
}

// Result returns how the ordered phase has ended; nil if it has not. Read it before the conditions that go into the same Sync.
func (r *Runner) Result() *apiv1.RepairResult {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.result
}

// Run serves orders until ctx ends.
func (r *Runner) Run(ctx context.Context) {
	for r.due.Wait(ctx) {
		phase, cancel := context.WithCancel(ctx)
		r.mu.Lock()
		order, isDue := r.order, r.order != nil && r.result == nil
		r.cancel = cancel
		r.mu.Unlock()
		if isDue {
			r.runPhase(phase, order)
		}
		cancel()
	}
}

func (r *Runner) runPhase(ctx context.Context, order *apiv1.NodeRepair) {
	run := r.cfg.Act
	if order.State == apiv1.NodeRepair_STATE_TESTING {
		run = r.cfg.Test
	}
	r.cfg.Log.Info("repairing the node", "fault", order.Fault, "action", order.Action.GetKind(), "phase", order.State)
	result := &apiv1.RepairResult{Serial: order.Serial}
	if err := run(ctx, order); err != nil {
		result.Failed, result.Message = true, health.Line(err.Error())
	}
	r.mu.Lock()
	if ctx.Err() == nil {
		r.result = result
	}
	r.mu.Unlock()
	r.cfg.Finished()
}
