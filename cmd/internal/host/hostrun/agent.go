package hostrun

import (
	"context"
	"errors"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

// startAgent configures the agent, joins unless the host has a certificate, and starts the agent. The host is ready once the
// agent has reached the cluster, and stays so, because jobs and users' sessions outlast an outage of the controllers.
func (r *runner) startAgent(ctx context.Context, join func(ctx context.Context, tlsDir string) error) (hostctl.Config, error) {
	if err := r.writeConfigs(ctx, hostctl.Agent); err != nil {
		return hostctl.Config{}, err
	}
	config, err := r.host.ReadConfig(hostctl.Agent)
	if err != nil {
		return hostctl.Config{}, err
	}
	r.probes.setReadiness(errors.New("waiting to join the cluster"))
	if !hasCertificate(config) {
		if err := r.retry(ctx, "join the cluster", func(ctx context.Context) error { return join(ctx, config.TLSDir()) }); err != nil {
			return hostctl.Config{}, err
		}
	}
	agent, err := r.startDaemon(hostctl.Agent)
	if err != nil {
		return hostctl.Config{}, err
	}
	r.background.Go(func() {
		if agent.awaitReady(ctx) == nil {
			r.probes.setReadiness(nil)
			r.log.Info("the host is ready")
		}
	})
	return config, nil
}
