package holder

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/lease"
	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/peers"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
)

// This file keeps self-fencing work alive while the node has no lease. The lease stays expired, so nothing starts.

// Start passes the loops that ask witnesses and peers to start.
func (h *Holder) Start(start func(loop func(context.Context))) {
	window := h.cfg.Book.FenceWindow()
	if h.cfg.Handover.Inherited() {
		window = 0 // the deadline may be close
	}
	if h.cfg.Peers != nil {
		start(func(ctx context.Context) { h.poller.Run(ctx, window) })
	}
	if h.cfg.Witnesses != nil {
		start(func(ctx context.Context) {
			wake.Sleep(ctx, window/3) // An agent that knows nothing of its lease normally gets one in that time.
			h.extender.Run(ctx)
		})
	}
}

// WorkChanged is called when Config.Work may give another answer.
func (h *Holder) WorkChanged() { h.extender.WorkChanged() }

// HasWitnesses reports whether the node asks witnesses. Otherwise it polls its peers.
func (h *Holder) HasWitnesses() bool { return h.extender.HasWitnesses() }

// SetWitnesses takes the witnesses from a response that was not overtaken; nil means that they have not changed.
func (h *Holder) SetWitnesses(list *nodev1.WitnessList) {
	if h.cfg.Witnesses == nil {
		h.extender.SetList(nil)
	} else if list != nil {
		h.extender.SetList(list)
	}
}

// AdoptDeadline takes a deadline that a supervisor has obtained while the agent was silent. The agent asks again from there on.
func (h *Holder) AdoptDeadline(deadline time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, hasMoved := h.lease.ExtendDeadline(deadline); hasMoved {
		h.extender.WorkChanged()
	}
}

// WitnessService answers the nodes of which this one is a witness, and the leader's questions about them.
func (h *Holder) WitnessService() nodev1connect.WitnessServiceHandler {
	return extension.Service{
		Node: h.cfg.Node, Instance: h.cfg.Instance, Register: h.register,
		HasLease: func() bool {
			left, isKnown := h.RemainingForPeers()
			return left > 0 || !isKnown
		},
		Called: func(duty time.Duration) { h.cfg.Handover.NoteWitnessDuty(h.cfg.Now() + duty) },
	}
}

func (h *Holder) nextPeerPoll() (_ peers.Poll, isNeeded bool) {
	isNeeded = h.cfg.Work().HasStep && !h.State().IsValid && !h.HasWitnesses()
	return peers.Poll{Peers: h.cfg.Book.Peers(), FenceWindow: h.cfg.Book.FenceWindow()}, isNeeded
}

func (h *Holder) leaseForWitnesses() (_ witness.Lease, selfFences bool) {
	work := h.cfg.Work()
	h.mu.Lock()
	defer h.mu.Unlock()
	end, deadline := h.lease.OfNode()
	selfFences = (work.HasStep || work.HasOrder) && !h.cfg.Handover.Superseded()
	return witness.Lease{Length: h.cfg.Book.LeaseLength(), End: end, Deadline: deadline}, selfFences
}

func (h *Holder) extendByPeers(deadline time.Duration, asked *nodev1.PeerBook) {
	h.extend(h.lease.ExtendDeadline, deadline,
		"too many nodes have no lease for any to be declared lost; self-fencing steps keep running until a controller answers",
		"nodes", asked.GetNodes(), "limit", asked.GetLimit())
}

func (h *Holder) extendByWitnesses(deadline time.Duration) {
	h.extend(h.lease.ExtendByWitnesses, deadline,
		"no controller renews the lease; the node's witnesses have extended its deadline, so self-fencing steps keep running",
		"deadline_in", (deadline - h.cfg.Now()).Round(time.Second))
}

// extend moves the deadline by one of the lease's rules, and logs a warning at the first extension of an outage.
func (h *Holder) extend(rule func(time.Duration) (lease.Extension, bool), deadline time.Duration, warning string, attributes ...any) {
	h.cfg.MoveDeadline(func() (previous time.Duration, hasMoved bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.cfg.Handover.Superseded() {
			return 0, false
		}
		previous = h.lease.Deadline()
		extended, hasMoved := rule(deadline)
		if extended.First {
			h.cfg.Log.Warn(warning, attributes...)
		}
		return previous, hasMoved
	})
}
