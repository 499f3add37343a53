package faults

import (
	"context"
	"errors"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// agentOutage takes down the agents of all nodes, as a broken rollout does.
type agentOutage struct{ signal syscall.Signal }

func drawAgentOutage(random *rand.Rand) Fault {
	return agentOutage{pickOne(random, []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL})}
}

func (f agentOutage) Describe() Description {
	return Description{Hosts: testbed.Nodes, Detail: f.signal.String(), claims: claimParts(testbed.Nodes, processes)}
}

func (f agentOutage) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	for _, name := range testbed.Nodes {
		host := bed.Host(name)
		release := host.Hold(testbed.Agent)
		defer release()
		if err := host.Signal(testbed.Agent, f.signal); err != nil && !errors.Is(err, testbed.ErrNotRunning) {
			return err
		}
	}
	testbed.Sleep(ctx, duration)
	return nil
}
