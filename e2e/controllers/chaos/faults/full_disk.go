package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// fullDisk leaves no free block on a host's disk.
type fullDisk struct{ host string }

func drawFullDisk(random *rand.Rand) Fault { return fullDisk{pickOne(random, members())} }

func (f fullDisk) Describe() Description { return describeOn(f.host, "", disk) }

func (f fullDisk) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.host)
	if err := testbed.Retry(ctx, host.FillDisk); err != nil {
		return err
	}
	testbed.Sleep(ctx, duration)
	return testbed.Retry(ctx, host.FreeDisk)
}
