package hostsetup

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/host/disaster"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc/client"
)

// Recover is disaster.Recover for this host's controller, which it stops and starts. finish is called with a client of the running
// controller. If the recovery is refused, a controller that was running runs again.
func Recover(ctx context.Context, host *hostctl.Host, r disaster.Recovery, finish func(context.Context, *client.Client) error) (*disaster.Outcome, error) {
	if !host.IsConfigured(hostctl.Controller) {
		return nil, fmt.Errorf("this host has no controller (%s does not exist); for one that was started with flags, give --dir",
			host.ConfigPath(hostctl.Controller))
	}
	s, end, err := begin(host, hostctl.Settings{}, r.Progress)
	if err != nil {
		return nil, err
	}
	defer end()
	if err := s.plan(ctx, hostctl.Controller, hostctl.Agent); err != nil {
		return nil, err
	}
	status, err := host.Status(ctx, hostctl.Controller)
	if err != nil {
		return nil, err
	}
	if status.Running {
		if r.Applied, err = s.checkOwnControllerHasNoQuorum(ctx); err != nil {
			return nil, err
		}
		if err := host.Stop(ctx, hostctl.Controller); err != nil {
			return nil, err
		}
	}
	r.Dir, r.Peers = s.controller.Dir, s.controller.Controllers
	outcome, namesInUse, err := disaster.Recover(ctx, r)
	switch {
	case errors.Is(err, disaster.ErrAlone): // an earlier run may have been interrupted
		s.say("This controller is the cluster's only voter, so there is nothing to recover; starting it.")
	case err != nil && status.Running:
		return nil, errors.Join(err, host.Start(context.WithoutCancel(ctx), hostctl.Controller))
	case err != nil:
		return nil, err
	default:
		outcome.Write(s.progress)
	}
	if err := s.startRestored(ctx, namesInUse, finish); err != nil {
		return nil, fmt.Errorf("the state is recovered, but the host is not fully running; see `muster host status`: %w", err)
	}
	return outcome, nil
}

// checkOwnControllerHasNoQuorum also returns the last index that the controller has applied; 0 if it does not answer.
func (s *setup) checkOwnControllerHasNoQuorum(ctx context.Context) (applied uint64, _ error) {
	identity, err := pki.Load(s.controller.TLSDir())
	if err != nil {
		return 0, err
	}
	prober := disaster.NewProber(identity)
	defer prober.Close()
	own, _ := prober.Ask(ctx, s.controller.LocalAddress())
	if own.HasQuorum() {
		return 0, errors.New("the cluster has a quorum, so there is nothing to recover; `muster cluster members` shows the controllers")
	}
	return own.Status.GetRevision().GetIndex(), nil
}
