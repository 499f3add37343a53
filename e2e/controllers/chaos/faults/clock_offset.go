package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/wallclock"
)

// clockOffset steps the wall clock of one daemon, and later steps it back.
type clockOffset struct {
	host    string
	daemon  testbed.Unit
	seconds int32
}

// drawClockOffset passes the alarms of leaders (2 s) and nodes (10 s). Two opposite offsets stay within a token's leeway (30 s).
func drawClockOffset(random *rand.Rand) Fault {
	f := clockOffset{host: pickOne(random, members()), daemon: testbed.Agent, seconds: pickOne(random, []int32{-12, -4, 4, 12})}
	if slices.Contains(testbed.Controllers, f.host) {
		f.daemon = testbed.Controller
	}
	return f
}

func needClockOffsets(*testbed.Testbed) error { return wallclock.Probe() }

func (f clockOffset) Describe() Description {
	return describeOn(f.host, fmt.Sprintf("%s %+d s", f.daemon, f.seconds), processes)
}

func (f clockOffset) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	shift := func(seconds int32) error {
		pid, err := bed.Host(f.host).FindDaemon(f.daemon)
		if err != nil {
			return err
		}
		return wallclock.Shift(pid, seconds)
	}
	if err := testbed.Retry(ctx, func() error { return shift(f.seconds) }); err != nil {
		return err
	}
	testbed.Sleep(ctx, duration)
	if err := shift(0); !errors.Is(err, testbed.ErrNotRunning) {
		return err
	}
	return nil
}
