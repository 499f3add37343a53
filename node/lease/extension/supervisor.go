package extension

import (
	"context"
	"errors"
	"log/slog"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// retryPause lies between two rounds of AskAfterDeadline. It matters only if a round fails at once, as on an unreadable file.
const retryPause = time.Second

// AskForSupervisor asks once for an extension, in place of an agent and a lease keeper that are both gone, and returns the new
// deadline. Witnesses that have a lease refuse: a node without any agent is better replaced while that is possible. load reads the
// node's record from the agent's directory.
func AskForSupervisor(ctx context.Context, dir string, load func() (*nodev1.WitnessRecord, error), caller Caller,
	now func() time.Duration) (time.Duration, error) {
	return askOnce(ctx, dir, load, caller, now, false)
}

// AskAfterDeadline asks for an extension for a step with a fence delay, until ctx ends. Any witness that is reached agrees, even if it
// has a lease or the leader has revoked the node's extensions. A node without witnesses needs no agreement, because the leader never
// takes its steps for dead.
func AskAfterDeadline(ctx context.Context, dir string, load func() (*nodev1.WitnessRecord, error), caller Caller,
	now func() time.Duration) (time.Duration, error) {
	for {
		asked := now() // It precedes the reading, and so the node's confirmation of its first witnesses.
		if record, err := load(); err == nil && len(record.GetWitnesses().GetWitnesses()) == 0 {
			return asked, nil
		}
		deadline, err := askOnce(ctx, dir, load, caller, now, true)
		if err == nil || !wake.Sleep(ctx, retryPause) {
			return deadline, err
		}
	}
}

func askOnce(ctx context.Context, dir string, load func() (*nodev1.WitnessRecord, error), caller Caller, now func() time.Duration,
	isAfterDeadline bool) (deadline time.Duration, err error) {
	record, err := load()
	if err != nil {
		return 0, err
	}
	file := openForSupervisor(dir)
	defer file.Close()
	// The agent cannot confirm another list once this is recorded, so the one that is read next is known to the leader.
	if err := file.Raise(now() + time.Duration(record.GetWitnesses().GetExtensionMs())*time.Millisecond); err != nil {
		return 0, err
	}
	if record, err = load(); err != nil {
		return 0, err
	}
	lease := witness.Lease{Length: time.Duration(record.GetLeaseMs()) * time.Millisecond}
	if isAfterDeadline {
		lease.End = now() // A revocation holds only for a lease that ended before it.
	}
	e := New(Config{
		Caller: caller, Now: now, Register: witness.NewRegister(now, file), List: record.GetWitnesses(), Log: slog.New(slog.DiscardHandler),
		Lease:  func() (witness.Lease, bool) { return lease, true },
		Extend: func(extended time.Duration) { deadline = extended },
	})
	e.onlyInOutage = !isAfterDeadline
	ctx, cancel := context.WithCancel(ctx)
	e.runRound(ctx, record.GetWitnesses())
	cancel()
	e.calls.Wait()
	if deadline == 0 {
		return 0, errors.New("too few witnesses have agreed to an extension: this node may be replaced")
	}
	return deadline, nil
}
