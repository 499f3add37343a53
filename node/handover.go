package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/node/run/standby"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects the agent to package handover. keeper.go has what a lease keeper does differently.

// ErrSuperseded is the error of Run when a lease keeper has acted for the node while the agent hung. What the agent has in memory is out
// of date: the caller closes it and opens another, which reads the node's state from disk.
var ErrSuperseded = handover.ErrSuperseded

// KeeperSetup is what an agent needs to leave a lease keeper behind.
type KeeperSetup struct {
	// Supervisor is the path of muster-supervisor, which is also the watchdog.
	Supervisor string
	// Program is the agent's own program.
	Program *standby.Program
	// Record is what the keeper is opened with. The agent adds the conditions of its accelerators.
	Record *nodev1.KeeperRecord
	// Unit is the systemd unit for the watchdog and the keeper; with nil they stay in the agent's.
	Unit *cgroup.Unit
}

// ReadKeeperRecord reads what the last agent of a directory left for its keeper.
func ReadKeeperRecord(dir string) (*nodev1.KeeperRecord, error) { return handover.ReadRecord(dir) }

// takeOverAsAgent locks the directory and stops the node's lease keeper, if one runs.
func (a *Agent) takeOverAsAgent() error {
	var err error
	a.lock, err = agentdir.Lock(a.cfg.Dir)
	setup := a.cfg.KeeperSetup
	if err != nil || setup == nil {
		return err
	}
	h, err := handover.ForAgent(handover.AgentConfig{
		Dir: a.cfg.Dir, Watchdog: setup.Supervisor, Program: setup.Program, Record: setup.Record, ProbesGPUs: a.cfg.Accelerators != nil, Log: a.log,
		Unit: setup.Unit,
	})
	if err != nil {
		return err
	}
	a.handover = h
	return nil
}

// takeOverAsKeeper supersedes the absent agent, and begins with an empty journal.
func (a *Agent) takeOverAsKeeper() error {
	h, err := handover.ForKeeper(a.cfg.Keeper.Board, a.SocketPath(), a.boot)
	if err != nil {
		return err
	}
	a.handover = h
	if err := errors.Join(os.RemoveAll(a.cfg.reportsDir()), os.MkdirAll(a.cfg.reportsDir(), 0o700)); err != nil {
		return fmt.Errorf("empty the lease keeper's journal: %w", err)
	}
	return nil
}

// VacateSocket removes the socket that an earlier agent or keeper left at SocketPath. A keeper leaves the socket of an agent that
// has started since Open, and gets ErrKeeperNotNeeded.
func (a *Agent) VacateSocket() error {
	if a.cfg.isKeeper() {
		return a.handover.VacateAgentSocket()
	}
	if err := os.Remove(a.SocketPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("replace the agent's socket: %w", err)
	}
	return nil
}

// runHandover runs for the life of an agent or a keeper. An error ends that life.
func (a *Agent) runHandover(ctx context.Context) error {
	if !a.cfg.isKeeper() {
		return a.handover.RunAgent(ctx, a.heartbeatStatus)
	}
	return a.handover.RunKeeper(ctx, func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.needsLease() || a.journal.Count() > 0
	})
}

// heartbeatStatus takes a.mu, so a deadlocked agent sends no heartbeat.
func (a *Agent) heartbeatStatus() handover.Status {
	a.mu.Lock()
	defer a.mu.Unlock()
	status := handover.Status{NeedsLease: a.needsLease(), Lease: a.peerBook.LeaseLength(), FenceWindow: a.peerBook.FenceWindow()}
	status.GPUConditions, status.GPUsKnown = a.health.Conditions.Of(gpuwatch.Owner)
	return status
}

// needsLease reports whether the node has an attempt that its silence would end or hold up. An attempt counts also while none of its
// steps is here. a.mu is held.
func (a *Agent) needsLease() bool {
	if len(a.control.desired) > 0 {
		return true
	}
	ordersUnknown := a.control.holds == nil
	for _, at := range a.attempts.all {
		if at.record.GetReaped() || at.isOfEarlierBoot {
			continue
		}
		if ordersUnknown || at.reaping {
			return true
		}
		for _, s := range at.steps {
			if !s.phase.IsOver() {
				return true
			}
		}
	}
	return false
}
