package faults

import (
	"context"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// daemonKill kills a daemon, and keeps it down.
type daemonKill struct {
	host   string
	daemon testbed.Unit
}

func drawControllerKill(random *rand.Rand) Fault {
	return daemonKill{pickOne(random, testbed.Controllers), testbed.Controller}
}

func drawAgentKill(random *rand.Rand) Fault {
	return daemonKill{pickOne(random, testbed.Nodes), testbed.Agent}
}

func (f daemonKill) Describe() Description { return describeOn(f.host, "", processes) }

func (f daemonKill) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.host)
	if err := testbed.Retry(ctx, func() error { return host.Signal(f.daemon, syscall.SIGKILL) }); err != nil {
		return err
	}
	release := host.Hold(f.daemon)
	defer release()
	testbed.Sleep(ctx, duration)
	return nil
}
