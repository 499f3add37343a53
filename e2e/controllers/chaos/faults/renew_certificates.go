package faults

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// renewal renews the certificates of some hosts, and waits until they have the new ones.
type renewal struct{ hosts []string }

func drawRenewal(random *rand.Rand) Fault { return renewal{pickSome(random, members())} }

func (f renewal) Describe() Description { return Description{Hosts: f.hosts} }

func (f renewal) Inject(ctx context.Context, bed *testbed.Testbed, _ time.Duration) error {
	_, err := bed.Host(testbed.Admin).Insist(ctx, "muster certs renew --wait 1m "+strings.Join(f.hosts, " "))
	return err
}
