package simulated

import (
	"log/slog"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"

	"github.com/muster-hpc/muster/node/internal/extension"
	"github.com/muster-hpc/muster/node/serve"
	"github.com/muster-hpc/muster/node/witness"
)

func (a *Agent) openWitnesses(caller extension.Caller, log *slog.Logger) {
	a.register = witness.NewRegister(a.uptime, oneProcess{})
	a.extender = extension.New(extension.Config{
		Node: a.spec.GetName(), Caller: caller, Now: a.uptime, Register: a.register, Log: log,
		Save: func(*nodev1.WitnessList) error { return nil }, Lease: a.leaseForWitnesses, Extend: a.applyExtension,
	})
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
