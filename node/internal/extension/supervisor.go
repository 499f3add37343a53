package extension

import (
	"context"
	"errors"
	"log/slog"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/witness"
)

// AskForSupervisor asks once for an extension, in place of an agent and a lease keeper that are both gone, and returns the new
// deadline. Witnesses that have a lease refuse: a node without any agent is better replaced while that is possible. load reads the
// node's record from the agent's directory.
func AskForSupervisor(ctx context.Context, dir string, load func() (*nodev1.WitnessRecord, error), caller Caller,
	now func() time.Duration) (deadline time.Duration, err error) {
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
	e := New(Config{
		Caller: caller, Now: now, Register: witness.NewRegister(now, file), List: record.GetWitnesses(), Log: slog.New(slog.DiscardHandler),
		Lease:  func() (witness.Lease, bool) { return lease, true },
		Extend: func(extended time.Duration) { deadline = extended },
	})
	e.onlyInOutage = true
	ctx, cancel := context.WithCancel(ctx)
	e.runRound(ctx, record.GetWitnesses())
	cancel()
	e.calls.Wait()
	if deadline == 0 {
		return 0, errors.New("too few witnesses report that they have no lease either: this node may be replaced")
	}
	return deadline, nil
}
