package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/internal/wake"
	"github.com/muster-hpc/muster/node/run/standby"
	"github.com/muster-hpc/muster/ops/atomicfile"
)

// This file is the agent's side of an outage: it prepares a lease keeper and sends heartbeats to the watchdog. keeper.go is the other side.

// ErrSuperseded is the error of Run when a lease keeper has acted for the node while the agent hung. What the agent has in memory is out
// of date: the caller closes it and opens another, which reads the node's state from disk.
var ErrSuperseded = errors.New("a lease keeper has stood in for the agent")

// KeeperSetup is what an agent needs to leave a lease keeper behind.
type KeeperSetup struct {
	// Supervisor is the path of muster-supervisor, which is also the watchdog.
	Supervisor string
	// Program is the agent's own program.
	Program *standby.Program
	// Record is what the keeper is opened with. The agent adds the conditions of its accelerators.
	Record *nodev1.KeeperRecord
}

// outageState is what an agent or a keeper knows of the other. It is set up before Run.
type outageState struct {
	// board is nil in an agent without a KeeperSetup; link is nil in a keeper, too.
	board *standby.Board
	link  *standby.Link
	// inherited is set if the board knows the leases of the processes that served the node before this one.
	inherited bool
	// takeovers is the board's count when the agent was opened.
	takeovers int64
	// record is the KeeperRecord on disk. After Open only heartbeatLoop uses it.
	record *nodev1.KeeperRecord
	// admitted wakes heartbeatLoop when an attempt comes to the node.
	admitted wake.Signal
	// read has the steps that clients have asked a keeper for; lastRead is when one did last. Both are guarded by Agent.mu.
	read     map[*step]bool
	lastRead time.Duration
}

func keeperRecordPath(dir string) string { return filepath.Join(standby.Dir(dir), "record") }

// ReadKeeperRecord reads what the last agent of a directory left for its keeper.
func ReadKeeperRecord(dir string) (*nodev1.KeeperRecord, error) {
	record := new(nodev1.KeeperRecord)
	if err := protofile.Read(keeperRecordPath(dir), record); err != nil {
		return nil, fmt.Errorf("read the lease keeper's record: %w", err)
	}
	return record, nil
}

// takeOverFromKeeper stops the node's keeper, if one runs, and prepares the next one. The directory is locked.
func (a *Agent) takeOverFromKeeper() error {
	setup := a.cfg.KeeperSetup
	if setup == nil {
		return nil
	}
	link, err := standby.Connect(a.cfg.Dir, setup.Supervisor, setup.Program, a.log)
	if err != nil {
		return err
	}
	a.outage = outageState{
		board: link.Board, link: link, inherited: link.Inherited, takeovers: link.Takeovers(),
		record: proto.CloneOf(setup.Record), admitted: make(chan struct{}, 1),
	}
	if before, err := ReadKeeperRecord(a.cfg.Dir); err == nil && a.cfg.Accelerators != nil {
		a.outage.record.Conditions = before.GetConditions() // until the accelerators have been read again
	}
	a.writeKeeperRecord()
	return nil
}

func (a *Agent) writeKeeperRecord() {
	data, err := proto.Marshal(a.outage.record)
	if err == nil {
		err = atomicfile.Write(keeperRecordPath(a.cfg.Dir), data, 0o600)
	}
	if err != nil {
		a.log.Error("the lease keeper's record cannot be written; a keeper would use the one before, if there is one", "err", err)
	}
}

// superseded reports whether the other process has taken the node over: a keeper from this agent, or an agent from this keeper.
func (a *Agent) superseded() bool {
	switch {
	case a.isKeeper():
		return a.outage.board.AgentIsBack()
	case a.outage.board != nil:
		return a.outage.board.Takeovers() != a.outage.takeovers
	}
	return false
}

// publishLease shares the lease with the node's other process. It must happen before the grant is echoed: from then on the leader does
// not count the node as overdue, so no process here may tell a peer that the node has no lease. a.mu is held.
func (a *Agent) publishLease() {
	if a.outage.board != nil {
		a.outage.board.Publish(a.lease.end, a.lease.deadline)
	}
}

// sharedLease returns the latest lease end and deadline that any process of the node has obtained; 0 without a board.
func (a *Agent) sharedLease() (end, deadline time.Duration) {
	if a.outage.board == nil {
		return 0, 0
	}
	return a.outage.board.LeaseEnd(), a.outage.board.Deadline()
}

// watchOutage runs for the life of an agent or a keeper. An error ends that life.
func (a *Agent) watchOutage(ctx context.Context) error {
	switch {
	case a.isKeeper():
		return a.keeperLoop(ctx)
	case a.outage.link != nil:
		return a.heartbeatLoop(ctx)
	}
	return nil
}

// heartbeatLoop sends heartbeats while the node has work or a watchdog. Each takes a.mu, so a deadlocked agent sends none.
func (a *Agent) heartbeatLoop(ctx context.Context) error {
	link := a.outage.link
	if !link.Inherited { // An earlier agent may have held a lease until just before this one started.
		a.mu.Lock()
		link.Publish(a.alone.since+a.recordedLease(), 0)
		a.mu.Unlock()
	}
	for !a.superseded() {
		a.mu.Lock()
		busy := a.needsLease()
		timing := standby.TimingFor(a.recordedLease(), time.Duration(a.alone.record.GetFenceWindowMs())*time.Millisecond)
		a.mu.Unlock()
		var next <-chan time.Time
		if link.Heartbeat(busy, timing) {
			a.recordGPUConditions()
			next = time.After(timing.Tick())
		}
		if ctx.Err() != nil {
			return nil // only here: work that came with the last answer needs its watchdog
		}
		select {
		case <-ctx.Done():
		case <-next:
		case <-a.outage.admitted:
		}
	}
	return ErrSuperseded
}

// recordedLease is the length of a lease as it was heard last, also by an earlier agent. a.mu is held.
func (a *Agent) recordedLease() time.Duration {
	return time.Duration(a.alone.record.GetLeaseMs()) * time.Millisecond
}

// needsLease reports whether the node has an attempt that its silence would end or hold up. An attempt counts also while none of its
// steps is here. a.mu is held.
func (a *Agent) needsLease() bool {
	if len(a.control.desired) > 0 {
		return true
	}
	ordersUnknown := a.control.holds == nil
	for _, at := range a.attempts {
		if at.record.GetReaped() || a.ofEarlierBoot(at) {
			continue
		}
		if ordersUnknown || at.reaping {
			return true
		}
		for _, s := range at.steps {
			if !s.phase.over() {
				return true
			}
		}
	}
	return false
}

// recordGPUConditions saves the conditions of the accelerators. A keeper does not probe them, and its health reports must not clear them.
func (a *Agent) recordGPUConditions() {
	current, known := a.conditions.Of(gpuwatch.Owner)
	record := a.outage.record
	if !known || conditions.Equal(current, record.Conditions) {
		return
	}
	record.Conditions = current
	a.writeKeeperRecord()
}
