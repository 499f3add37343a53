package node

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/node/run"
)

// This file connects the witness protocol (package extension) to the lease.

// Witnesses calls the node's witnesses, on connections that it keeps open. Implementations are safe for concurrent use.
type Witnesses interface {
	Extend(ctx context.Context, address string, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error)
	// ClosedConnections grows whenever one of them ends.
	ClosedConnections() uint64
}

// openWitnesses follows loadIdentity: a witness's memory belongs to one instance.
func (a *Agent) openWitnesses() {
	a.extensionFile = extension.OpenFile(a.cfg.Dir, a.instance, a.isKeeper())
	a.register = witness.NewRegister(a.boot, a.extensionFile)
	a.extender = extension.New(extension.Config{
		Node: a.cfg.Spec.GetName(), Caller: a.cfg.Witnesses, Now: a.boot, Register: a.register, Log: a.log,
		List: a.peerBook.Witnesses(), Save: a.peerBook.SetWitnesses, Lease: a.leaseForWitnesses, Extend: a.applyExtension,
		IsPatient: a.allWorkHasFenceDelay,
	})
}

// WitnessService answers the nodes of which this one is a witness, and the leader's questions about them.
func (a *Agent) WitnessService() nodev1connect.WitnessServiceHandler {
	return extension.Service{
		Node: a.cfg.Spec.GetName(), Instance: a.instance, Register: a.register,
		HasLease: func() bool {
			left, known := a.Lease()
			return left > 0 || !known
		},
		Called: func(duty time.Duration) { a.handover.NoteWitnessDuty(a.boot() + duty) },
	}
}

// AskWitnesses obtains an extension for the supervisors of an agent's directory when neither an agent nor a lease keeper moves their
// deadline. It returns the new deadline on the boot-time clock.
func AskWitnesses(ctx context.Context, dir string, witnesses Witnesses) (time.Duration, error) {
	return extension.AskForSupervisor(ctx, dir, witnessRecordIn(dir), witnesses, bootClock)
}

// AskWitnessesAfterDeadline is AskWitnesses for a step with a fence delay. It asks until ctx ends, and the caller adds the delay.
func AskWitnessesAfterDeadline(ctx context.Context, dir string, witnesses Witnesses) (time.Duration, error) {
	return extension.AskAfterDeadline(ctx, dir, witnessRecordIn(dir), witnesses, bootClock)
}

func witnessRecordIn(dir string) func() (*nodev1.WitnessRecord, error) {
	return func() (*nodev1.WitnessRecord, error) {
		record := new(nodev1.WitnessRecord)
		return record, protofile.Read(filepath.Join(dir, WitnessFile), record)
	}
}

func bootClock() time.Duration { return time.Duration(run.BootNow()) }

// leaseForWitnesses is extension.Config.Lease. A job counts also between its steps: the leader ends it when a node's deadline passes.
func (a *Agent) leaseForWitnesses() (witness.Lease, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	hasSelfFencingWork := a.hasStep((*step).selfFences) || slices.ContainsFunc(a.control.desired, selfFences)
	end, deadline := a.lease.OfNode()
	return witness.Lease{Length: a.peerBook.LeaseLength(), End: end, Deadline: deadline}, hasSelfFencingWork && !a.handover.Superseded()
}

// allWorkHasFenceDelay is extension.Config.IsPatient.
func (a *Agent) allWorkHasFenceDelay() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	isOrderedWithoutDelay := slices.ContainsFunc(a.control.desired, func(order *nodev1.DesiredAttempt) bool {
		return order.GetStopsItself() && fenceDelayOf(order) == 0
	})
	return !isOrderedWithoutDelay && !a.hasStep((*step).selfFencesAtOnce)
}

// applyExtension is extension.Config.Extend.
func (a *Agent) applyExtension(deadline time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.handover.Superseded() {
		return
	}
	previous := a.lease.Deadline()
	extended, ok := a.lease.ExtendByWitnesses(deadline)
	if !ok {
		return
	}
	if extended.First {
		a.log.Warn("no controller renews the lease; the node's witnesses have extended its deadline, so self-fencing steps keep running",
			"deadline_in", (deadline - a.boot()).Round(time.Second))
	}
	a.pushDeadline(previous)
}

// applyWitnesses takes the witnesses from a response that was not overtaken. a.mu is held.
func (a *Agent) applyWitnesses(res *nodev1.SyncResponse) {
	if !a.usesWitnesses() {
		a.extender.SetList(nil) // also after a restore to a lower feature level
	} else if res.GetWitnesses() != nil {
		a.extender.SetList(res.GetWitnesses())
	}
}

// usesWitnesses reports whether the leader knows of witnesses. a.mu is held.
func (a *Agent) usesWitnesses() bool {
	return a.cfg.Witnesses != nil && a.control.level >= extension.FeatureLevel
}
