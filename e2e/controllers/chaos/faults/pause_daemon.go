package faults

import (
	"context"
	"errors"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// daemonPause stops a daemon with SIGSTOP. Its connections stay open.
type daemonPause struct {
	host   string
	daemon testbed.Unit
}

func drawControllerPause(random *rand.Rand) Fault {
	return daemonPause{pickOne(random, testbed.Controllers), testbed.Controller}
}

func drawAgentPause(random *rand.Rand) Fault {
	return daemonPause{pickOne(random, testbed.Nodes), testbed.Agent}
}

func (f daemonPause) Describe() Description { return describeOn(f.host, "", processes) }

func (f daemonPause) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.host)
	if err := testbed.Retry(ctx, func() error { return host.Signal(f.daemon, syscall.SIGSTOP) }); err != nil {
		return err
	}
	testbed.Sleep(ctx, duration)
	err := host.Signal(f.daemon, syscall.SIGCONT)
	if errors.Is(err, testbed.ErrNotRunning) { // the node was fenced meanwhile
		return nil
	}
	return err
}
