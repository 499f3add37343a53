package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// restartTime is the lease plus the fence window, with time for the next attempt to start.
const restartTime = 20 * time.Second

// lateWakeUp pauses a node until its jobs have restarted elsewhere. Its power fence fails meanwhile, so the node does wake up, and
// must then kill its tasks and rejoin.
type lateWakeUp struct{ hostPause }

func drawLateWakeUp(random *rand.Rand) Fault {
	return lateWakeUp{hostPause{host: pickOne(random, testbed.Nodes), wakes: true}}
}

func (f lateWakeUp) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	repair := bed.Host(f.host).BreakFence()
	defer repair()
	return f.hostPause.Inject(ctx, bed, duration)
}
