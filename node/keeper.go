package node

import (
	"context"
	"path/filepath"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// A lease keeper is an Agent that stands in for one that is away (Config.Keeper). It renews the lease, follows the running steps and
// carries out orders about them, by the agent's own code. It differs in that:
//   - It prepares nothing (Local.Keeper), probes no accelerator, runs no periodic check and removes no old files.
//   - It does not lock the directory: a hung agent still holds the lock.
//   - Its journal and its ledger memory are its own, and the next keeper discards them. It therefore never notes in the agent's files
//     that something was reported unless the controllers have acknowledged it. The next agent reports the rest again.

// readerPoll is the pause between checks whether a withheld end of a step may be reported.
const readerPoll = 100 * time.Millisecond

// ErrKeeperNotNeeded is the error of a keeper's Open or Run when an agent is back, or the node has no work left.
var ErrKeeperNotNeeded = handover.ErrKeeperNotNeeded

// Keeper makes an Agent a lease keeper.
type Keeper struct {
	// Board is the one that the watchdog passed on.
	Board *standby.Board
	// GPUConditions are those that the agent found last.
	GPUConditions []*apiv1.Condition
}

func (c *Config) isKeeper() bool { return c.Keeper != nil }

// IsOnlyWitness reports whether this is the lease keeper of a node without work. It only answers the nodes of which this one is a
// witness, so that their jobs outlast an outage of all controllers and agents. It does not join, so the node is shown as down.
func (a *Agent) IsOnlyWitness() bool { return a.cfg.isKeeper() && a.cfg.Keeper.Board.IsOnlyWitness() }

// reportsDir holds the journal and the ledger memory.
func (c *Config) reportsDir() string {
	if c.isKeeper() {
		return filepath.Join(standby.Dir(c.Dir), "reports")
	}
	return c.Dir
}

// awaitReader holds back a keeper's report that a step has ended until the step's srun has reached the keeper. An srun that learns of the
// end from the controllers and cannot read the output fails, and with it the job's script. An older one, which knows no keeper,
// waits for the agent instead. It returns false if ctx ended.
func (a *Agent) awaitReader(ctx context.Context, s *step) bool {
	for a.cfg.isKeeper() && !a.endMayBeReported(s) {
		if !wake.Sleep(ctx, readerPoll) {
			return false
		}
	}
	return true
}

func (a *Agent) endMayBeReported(s *step) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	endedByItself := s.phase == reconcile.PhaseEnded && s.startNS != 0 && !s.isEnding && !s.final.GetDeadline() && !s.final.GetTimeLimit()
	if !endedByItself || s.id == environ.BatchStep || s.wasRead {
		return true
	}
	// Once its end is ordered, or the controllers no longer speak of it, nothing is gained by waiting.
	attemptGoesOn := workorder.Find(a.control.desired, s.key).GetWant() == nodev1.WorkState_WORK_STATE_RUNNING
	ordersKnown := a.control.holds != nil
	return ordersKnown && (!attemptGoesOn || a.control.wanted(s) != nodev1.WorkState_WORK_STATE_RUNNING)
}
