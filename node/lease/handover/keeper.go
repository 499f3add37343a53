package handover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// keeperLinger is how long a keeper stays after the node's last work and the last read of output.
const keeperLinger = 10 * time.Second

// displacedSocket is the name under which a keeper examines the agent's socket. It is no longer than that socket's name, because the
// length of a socket's path is limited.
const displacedSocket = "agent.prev"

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
	if err := h.yieldToAgent(agentSocket); err != nil {
		return nil, err
	}
	board.TakeOver()
	return h, nil
}

// VacateAgentSocket frees the path of the agent's socket for the keeper, unless an agent is back (ErrKeeperNotNeeded).
func (h *Handover) VacateAgentSocket() error {
	return vacateSocket(h.keeper.agentSocket, h.yieldToAgent)
}

// vacateSocket removes a socket, unless yieldToAgent fails for it.
//
// An agent of an older release may bind the path at any moment, and its socket is the only sign of it. If the keeper removed that
// socket, both would serve the node. So the socket is moved aside, examined there, and put back if it belongs to an agent.
func vacateSocket(socket string, yieldToAgent func(socket string) error) error {
	if err := yieldToAgent(socket); err != nil {
		return err
	}
	displaced := filepath.Join(filepath.Dir(socket), displacedSocket)
	err := os.Rename(socket, displaced)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("move the agent's socket aside: %w", err)
	}
	if err := yieldToAgent(displaced); err != nil {
		return errors.Join(err, os.Rename(displaced, socket))
	}
	return os.Remove(displaced)
}

// RunKeeper returns ErrKeeperNotNeeded when the keeper must exit, and nil when ctx ends.
func (h *Handover) RunKeeper(ctx context.Context, hasWork func() bool) error {
	h.KeepAlive()
	for wake.Sleep(ctx, h.Board.Timing().Tick()) {
		if err := h.yieldToAgent(h.keeper.agentSocket); err != nil {
			return err
		}
		if hasWork() {
			h.KeepAlive()
		}
		idle := h.keeper.now() - time.Duration(h.keeper.lastNeeded.Load())
		switch {
		case idle < keeperLinger:
		case h.Board.HasWitnessDuty() && h.Board.IsOnlyWitness():
		case h.Board.HasWitnessDuty():
			h.Board.BecomeOnlyWitness() // The watchdog starts another keeper, which does not join.
			return fmt.Errorf("%w: the node is only a witness from now on", ErrKeeperNotNeeded)
		default:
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

// yieldToAgent returns an error if an agent serves the node. socket is where the agent's socket is now.
func (h *Handover) yieldToAgent(socket string) error {
	if h.Superseded() {
		return fmt.Errorf("%w: the agent is back", ErrKeeperNotNeeded)
	}
	if h.Board.ForeignAgentListens(socket) {
		h.Board.Retire()
		return fmt.Errorf("%w: an agent without a keeper has started", ErrKeeperNotNeeded)
	}
	return nil
}
