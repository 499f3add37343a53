package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// mildLoss is a percentage that TCP must hide.
const mildLoss = 5

// packetLoss drops a share of the packets that reach a host.
type packetLoss struct {
	host    string
	percent int
}

func drawPacketLoss(random *rand.Rand) Fault {
	return packetLoss{pickOne(random, append(members(), testbed.Admin)), pickOne(random, []int{mildLoss, 20, 50})}
}

func (f packetLoss) Describe() Description {
	description := describeOn(f.host, fmt.Sprintf("%d %%", f.percent), network)
	description.IsMild = f.percent == mildLoss
	return description
}

func (f packetLoss) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	restore, err := bed.Host(f.host).Drop(fmt.Sprintf("INPUT -i eth0 -m statistic --mode random --probability 0.%02d", f.percent))
	testbed.Sleep(ctx, duration)
	return errors.Join(err, restore())
}
