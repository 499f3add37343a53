package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// slowDisk limits the rate of a host's writes, so that fsync takes long.
type slowDisk struct {
	host            string
	writesPerSecond int
}

func drawSlowDisk(random *rand.Rand) Fault {
	return slowDisk{pickOne(random, members()), pickOne(random, []int{2, 5, 20})}
}

func needThrottle(bed *testbed.Testbed) error {
	if !bed.CanThrottle() {
		return errors.New("it needs the blkio controller of cgroup v1")
	}
	return nil
}

func (f slowDisk) Describe() Description {
	return describeOn(f.host, fmt.Sprintf("%d writes a second", f.writesPerSecond), disk)
}

func (f slowDisk) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.host)
	if err := host.ThrottleDisk(f.writesPerSecond); err != nil {
		return err
	}
	testbed.Sleep(ctx, duration)
	return host.ThrottleDisk(0)
}
