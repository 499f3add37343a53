package simulated

import (
	"context"
	"errors"
	"log/slog"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"

	"github.com/muster-hpc/muster/node/lease/extension"
	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/node/serve"
)

func (a *Agent) openWitnesses(caller extension.Caller, log *slog.Logger) {
	a.register = witness.NewRegister(a.uptime, oneProcess{})
	a.extender = extension.New(extension.Config{
		Node: a.spec.GetName(), Caller: takingTurns{caller, a}, Now: a.uptime, Register: a.register, Log: log,
		Save: func(*nodev1.WitnessList) error { return nil }, Lease: a.leaseForWitnesses, Extend: a.applyExtension,
	})
}

// Real nodes have a CPU each. Here thousands of calls to witnesses at once would hold up every agent of the process, so they take
// turns: greetings, which only open a connection or keep it open, and requests for an extension.
var greetings, requests = make(chan struct{}, 2), make(chan struct{}, 64)

// takingTurns is a Caller whose calls wait for their turn.
type takingTurns struct {
	extension.Caller
	agent *Agent
}

func (c takingTurns) Extend(ctx context.Context, address string, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	if request.GetDurationMs() == 0 {
		return c.greet(ctx, address, request)
	}
	before, _ := c.agent.leaseForWitnesses()
	requests <- struct{}{}
	defer func() { <-requests }()
	if now, _ := c.agent.leaseForWitnesses(); now != before {
		return nil, errors.New("the round has ended") // Its node turned to this witness only because its other calls waited here.
	}
	return c.Caller.Extend(ctx, address, request)
}

// greet counts the timeout from the turn.
func (c takingTurns) greet(ctx context.Context, address string, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	deadline, _ := ctx.Deadline()
	timeout := time.Until(deadline)
	greetings <- struct{}{}
	defer func() { <-greetings }()
	if errors.Is(ctx.Err(), context.Canceled) {
		return nil, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	return c.Caller.Extend(ctx, address, request)
}

func (a *Agent) leaseForWitnesses() (witness.Lease, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	end, deadline := a.lease.OfNode()
	return witness.Lease{Length: a.leaseLength(), End: end, Deadline: deadline}, a.work.selfFences()
}

func (a *Agent) applyExtension(deadline time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, old := a.lease.OfNode()
	if _, ok := a.lease.ExtendByWitnesses(deadline); ok {
		a.leastDeadline = min(a.leastDeadline, old-a.uptime())
	}
}

var _ serve.Witness = host{}

func (h host) WitnessService() nodev1connect.WitnessServiceHandler {
	return extension.Service{Node: h.agent.spec.GetName(), Instance: h.agent.instance, Register: h.agent.register, HasLease: func() bool {
		left, _ := h.Lease()
		return left > 0
	}}
}

// oneProcess is the witness.Memory of a node whose agent is never restarted.
type oneProcess struct{}

func (oneProcess) Raise(time.Duration) error        { return nil }
func (oneProcess) OfOthers() (time.Duration, error) { return 0, nil }
