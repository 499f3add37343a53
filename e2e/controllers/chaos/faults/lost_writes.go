package faults

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// lostWrites cuts the power of hosts, whose disks lose every write that was not synced.
type lostWrites struct{ hosts []string }

func drawLostWrites(random *rand.Rand) Fault {
	return lostWrites{[]string{pickOne(random, members())}}
}

// drawLostQuorumWrites takes all controllers, because survivors would hide a missing fsync.
func drawLostQuorumWrites(*rand.Rand) Fault { return lostWrites{testbed.Controllers} }

func (f lostWrites) Describe() Description {
	return Description{Hosts: f.hosts, claims: claimParts(f.hosts, processes, disk)}
}

func (f lostWrites) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	failures := make([]error, len(f.hosts))
	var crashes sync.WaitGroup
	for i, name := range f.hosts {
		crashes.Go(func() {
			host := bed.Host(name)
			failures[i] = testbed.Retry(ctx, host.Crash)
			release := host.Hold(testbed.Power)
			defer release()
			testbed.Sleep(ctx, duration)
		})
	}
	crashes.Wait()
	return errors.Join(failures...)
}
