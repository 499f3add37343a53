package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// hostKill kills all processes of a host, which then reboots.
type hostKill struct{ host string }

func drawHostKill(random *rand.Rand) Fault { return hostKill{pickOne(random, members())} }

func (f hostKill) Describe() Description { return describeOn(f.host, "", processes, disk) }

func (f hostKill) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.host)
	release := host.Hold(testbed.Power)
	defer release()
	err := host.PowerOff()
	testbed.Sleep(ctx, duration)
	return err
}
