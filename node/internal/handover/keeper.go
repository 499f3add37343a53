package handover

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/ops/wake"
)

// keeperLinger is how long a keeper stays after the node's last work and the last read of output.
const keeperLinger = 10 * time.Second

// ErrKeeperNotNeeded ends a keeper when an agent is back or the node has no work left.
var ErrKeeperNotNeeded = errors.New("the lease keeper is not needed")

type keeperSide struct {
	agentSocket string
	now         func() time.Duration
	// lastNeeded is a time.Duration on the boot-time clock.
	lastNeeded atomic.Int64
}

// ForKeeper takes the node over from its agent, unless an agent is back (ErrKeeperNotNeeded). now is the boot-time clock.
func ForKeeper(board *standby.Board, agentSocket string, now func() time.Duration) (*Handover, error) {
	h := &Handover{Board: board, inherited: true, keeper: &keeperSide{agentSocket: agentSocket, now: now}}
	if err := h.yieldToAgent(); err != nil {
		return nil, err
	}
	board.TakeOver()
	return h, nil
}

// RunKeeper returns ErrKeeperNotNeeded when the keeper must exit, and nil when ctx ends.
func (h *Handover) RunKeeper(ctx context.Context, hasWork func() bool) error {
	h.KeepAlive()
	for wake.Sleep(ctx, h.Board.Timing().Tick()) {
		if err := h.yieldToAgent(); err != nil {
			return err
		}
		if hasWork() {
			h.KeepAlive()
		}
		idle := h.keeper.now() - time.Duration(h.keeper.lastNeeded.Load())
		if idle >= keeperLinger {
			h.Board.Retire()
			return fmt.Errorf("%w: the node has no work left", ErrKeeperNotNeeded)
		}
	}
	return nil
}

// KeepAlive makes a keeper stay for another keeperLinger. In an agent it does nothing.
func (h *Handover) KeepAlive() {
	if h.keeper != nil {
		h.keeper.lastNeeded.Store(int64(h.keeper.now()))
	}
}

// yieldToAgent returns an error if an agent serves the node.
func (h *Handover) yieldToAgent() error {
	if h.Superseded() {
		return fmt.Errorf("%w: the agent is back", ErrKeeperNotNeeded)
	}
	if h.Board.ForeignAgentListens(h.keeper.agentSocket) {
		h.Board.Retire()
		return fmt.Errorf("%w: an agent without a keeper has started", ErrKeeperNotNeeded)
	}
	return nil
}
