package faults

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// hostPause freezes a host and silences its network, like a paused VM. The power fence may switch a node off meanwhile. Otherwise
// the host wakes up at the end of the fault, or is switched off then.
type hostPause struct {
	host  string
	wakes bool
}

func drawHostPause(random *rand.Rand) Fault {
	host := pickOne(random, members())
	return hostPause{host: host, wakes: slices.Contains(testbed.Controllers, host) || random.IntN(2) == 0}
}

func (f hostPause) Describe() Description {
	detail := "until it is switched off"
	if f.wakes {
		detail = "wakes up"
	}
	return describeOn(f.host, detail, processes, network, disk)
}

func (f hostPause) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.host)
	if err := testbed.Retry(ctx, host.Freeze); err != nil {
		return err
	}
	release := host.Hold(testbed.Power)
	defer release()
	end := time.Now().Add(duration)
	restore, err := host.Drop("INPUT -i eth0", "OUTPUT -o eth0")
	testbed.Sleep(ctx, time.Until(end))
	if f.wakes {
		return errors.Join(err, host.Thaw(), restore())
	}
	return errors.Join(err, host.PowerOff(), restore())
}
