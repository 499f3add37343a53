package hostrun

import (
	"context"
	"errors"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

// idleForMaintenance passes the probes without a daemon until ctx ends. Meanwhile `muster cluster recover` and `muster backup
// restore` work as on any host. The daemons that they start are stopped at the end.
func (c *controllerHost) idleForMaintenance(ctx context.Context) {
	c.log.Warn("in maintenance: no daemon runs until `muster cluster recover`, `muster backup restore` or `muster host start` starts it")
	c.probes.setReadiness(nil)
	<-ctx.Done()
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if err := errors.Join(c.host.Stop(stopping, hostctl.Controller), c.host.Stop(stopping, hostctl.Agent)); err != nil {
		c.log.Error("a daemon did not stop", "error", err)
	}
}
