package holder

import (
	"log/slog"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/lease"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/lease/witness"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Work says how the node's work depends on the deadline.
type Work struct {
	// HasStep is set if a live step self-fences. HasOrder is set if an attempt does, which counts also between its steps: the leader
	// ends it when the node's deadline passes.
	HasStep, HasOrder bool
	// AllHaveDelay is set unless some of that work must end at the node's own deadline.
	AllHaveDelay bool
}

// Observer is told of the lease, for monitoring. Its methods must not block.
type Observer interface {
	LeaseRenewed(left time.Duration)
	LeaseExpired()
}

// Config is the input of a Holder.
type Config struct {
	// Dir is the agent's directory.
	Dir, Node string
	Instance  *apiv1.Instance
	IsKeeper  bool
	Handover  *handover.Handover
	Book      *peers.Book
	// Peers and Witnesses call other nodes. Each may be nil.
	Peers     witness.Peers
	Witnesses extension.Caller

	Work func() Work
	// MoveDeadline calls move under the lock of the steps. If the deadline has moved, it passes the new one on to them under that same lock.
	MoveDeadline func(move func() (previous time.Duration, hasMoved bool))
	// BecameValid is called when there is a lease after a time without. OutageEnded is called when a peer that had no lease has one
	// again. Controller returns the address that Syncs go to. None of them may block.
	BecameValid, OutageEnded func()
	Controller               func() string
	Observer                 Observer
	// Now is the boot-time clock.
	Now func() time.Duration
	Log *slog.Logger
}

// Holder holds a lease. It is safe for concurrent use.
type Holder struct {
	cfg      Config
	poller   *peers.Poller
	extender *extension.Extender
	// register has the extensions of other nodes, with file as its memory.
	register *witness.Register
	file     *extension.File

	mu    sync.Mutex
	lease *lease.Lease
	// timer fires when the lease ends; nil before the first grant.
	timer *time.Timer
	// isWithdrawn is set from a reboot order or the node's removal until the next admission.
	isWithdrawn bool
	isStopped   bool
}

// Open returns a Holder without a lease. It starts nothing.
func Open(cfg Config) *Holder {
	h := &Holder{cfg: cfg, lease: lease.New(cfg.Now, cfg.Handover), file: extension.OpenFile(cfg.Dir, cfg.Instance, cfg.IsKeeper)}
	h.register = witness.NewRegister(cfg.Now, h.file)
	h.poller = peers.NewPoller(peers.PollerConfig{
		Client: cfg.Peers, Now: cfg.Now, NextPoll: h.nextPeerPoll, Extend: h.extendByPeers, OutageEnded: cfg.OutageEnded,
	})
	h.extender = extension.New(extension.Config{
		Node: cfg.Node, Caller: cfg.Witnesses, Now: cfg.Now, Register: h.register, Log: cfg.Log,
		List: cfg.Book.Witnesses(), Save: cfg.Book.SetWitnesses, Lease: h.leaseForWitnesses, Extend: h.extendByWitnesses,
		IsPatient: func() bool { return cfg.Work().AllHaveDelay },
	})
	return h
}

// CoverPredecessor publishes the lease that an earlier agent may have held. It comes before the handover runs.
func (h *Holder) CoverPredecessor() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lease.CoverPredecessor(h.cfg.Book.LeaseLength())
}

// Stop ends the timer for good.
func (h *Holder) Stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.isStopped = true
	if h.timer != nil {
		h.timer.Stop()
	}
}

// Close closes the witness's memory.
func (h *Holder) Close() error { return h.file.Close() }

// State is a lease at one moment. Its times are on the boot-time clock.
type State struct {
	// IsValid is set if work may be started, and WasGranted if this process has ever held a lease.
	IsValid, WasGranted bool
	Remaining           time.Duration
	// Deadline is this process's fencing deadline, and NodeDeadline the latest of any process of the node; 0 if there is none.
	Deadline, NodeDeadline time.Duration
	// RenewedAt is when the Sync was sent that last extended the lease. The controllers know everything that it reported.
	RenewedAt time.Duration
	// LastGrant is the sequence number of the newest grant.
	LastGrant uint64
}

// State returns the lease as it is now.
func (h *Holder) State() State {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.lease
	remaining := l.Remaining()
	_, nodeDeadline := l.OfNode()
	return State{
		IsValid: remaining > 0, WasGranted: l.WasGranted(), Remaining: remaining, Deadline: l.Deadline(), NodeDeadline: nodeDeadline,
		RenewedAt: l.RenewedAt(), LastGrant: l.LastGrant(),
	}
}

// RemainingOnNode returns the time until the latest lease of the node's agent or lease keeper ends. isKnown is false while this process
// has run too briefly to tell an expired lease from one that is about to be granted.
func (h *Holder) RemainingOnNode() (left time.Duration, isKnown bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease.RemainingOnNode(h.cfg.Book.LeaseLength())
}

// RemainingForPeers is RemainingOnNode, but unknown after Withdraw. The leader does not count such a node as overdue, so its peers must
// not take it for a sign of an outage.
func (h *Holder) RemainingForPeers() (left time.Duration, isKnown bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isWithdrawn {
		return 0, false
	}
	return h.lease.RemainingOnNode(h.cfg.Book.LeaseLength())
}

// Withdraw stops answering peers' questions about the lease until the node is admitted again.
func (h *Holder) Withdraw() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.isWithdrawn = true
}

// NoteAdmission is called after each join. It writes to the disk.
func (h *Holder) NoteAdmission() {
	h.mu.Lock()
	h.isWithdrawn = false
	h.mu.Unlock()
	if err := h.file.MarkJoined(); err != nil {
		h.cfg.Log.Error("this node can neither ask its witnesses nor be one; check the disk of the agent's directory and restart the agent", "err", err)
	}
}

// AddTo numbers a Sync that is about to be sent, and adds the lease's part to it.
func (h *Holder) AddTo(request *nodev1.SyncRequest) {
	h.mu.Lock()
	request.Sequence, request.LastGrant = h.lease.BeginSync(), h.lease.LastGrant()
	h.mu.Unlock()
	if h.cfg.Witnesses != nil {
		request.Witnesses = h.extender.Report()
	}
}

// NoteFailure records a controller that did not answer a Sync.
func (h *Holder) NoteFailure(controller string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lease.NoteFailure(controller)
}

// ApplyGrant renews the lease. It returns the deadline from before, or 0; isRenewed is false if the grant has changed nothing.
func (h *Holder) ApplyGrant(controller string, grant *nodev1.Grant) (previous time.Duration, isRenewed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	previous = h.lease.Deadline()
	renewal, isRenewed := h.lease.ApplyGrant(grant)
	if !isRenewed {
		return previous, false
	}
	if !renewal.WasValid {
		h.cfg.BecameValid()
		h.poller.LeaseRenewed()
		h.extender.WorkChanged()
	}
	if renewal.Regained {
		h.cfg.Log.Info("contact with the control plane is regained, the node has a lease again", "controller", controller, "away_for", renewal.Gap)
	}
	h.cfg.Observer.LeaseRenewed(h.lease.Remaining())
	h.armTimer()
	return previous, true
}

// armTimer has checkExpiry called when the lease ends. h.mu is held.
func (h *Holder) armTimer() {
	if h.timer != nil {
		h.timer.Stop()
	}
	if !h.isStopped {
		h.timer = time.AfterFunc(max(time.Millisecond, h.lease.Remaining()), h.checkExpiry)
	}
}

// checkExpiry logs the loss of the lease, once, and starts the poll of peers.
func (h *Holder) checkExpiry() {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.isStopped:
	case h.lease.IsValid(): // timers do not run on the boot-time clock
		h.armTimer()
	case h.lease.MarkLost():
		h.poller.LeaseLost()
		h.cfg.Observer.LeaseExpired()
		h.cfg.Log.Warn("the lease is lost: no controller renewed it; nothing starts until one does, and self-fencing steps are killed "+
			"at the deadline unless other nodes extend it",
			"since_last_grant", (h.cfg.Now() - h.lease.RenewedAt()).Round(time.Millisecond),
			"deadline_in", (h.lease.Deadline() - h.cfg.Now()).Round(time.Millisecond),
			"tried", h.lease.FailedControllers(), "asks_now", h.cfg.Controller())
	}
}
