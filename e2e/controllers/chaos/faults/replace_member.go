package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// replacement erases a controller, and joins it again as docs/operator/security.md says.
type replacement struct{ host string }

func drawReplacement(random *rand.Rand) Fault {
	return replacement{pickOne(random, testbed.Controllers)}
}

func (f replacement) Describe() Description {
	return Description{Hosts: []string{f.host}, claims: claimParts(testbed.Controllers, processes, network, disk)}
}

func (f replacement) Inject(ctx context.Context, bed *testbed.Testbed, _ time.Duration) error {
	if err := bed.AwaitControllers(ctx); err != nil {
		return err
	}
	host, admin := bed.Host(f.host), bed.Host(testbed.Admin)
	for _, daemon := range []testbed.Unit{testbed.Controller, testbed.Agent} {
		release := host.Hold(daemon)
		defer release()
	}
	removeHost := `hosts=$(muster hosts) && { ! grep -q '^%[1]s ' <<<"$hosts" || muster hosts remove %[1]s; }`
	if host.IsInstalledByHand() {
		removeHost = `muster hosts remove --unlisted %[1]s`
	}
	if err := host.Reinstall(); err != nil {
		return err
	}
	// A removal whose answer was lost must not be repeated.
	for _, line := range []string{
		`members=$(muster cluster members) && { ! grep -q '^%[1]s ' <<<"$members" || muster cluster members remove %[1]s; }`,
		removeHost,
	} {
		if _, err := admin.Insist(ctx, fmt.Sprintf(line, f.host)); err != nil {
			return err
		}
	}
	token, err := admin.Insist(ctx, `muster join-token create --role controller | grep -o 'muster1\.controller\.[^ ]*'`)
	if err != nil {
		return err
	}
	if _, err := host.Insist(ctx, "muster join "+token); err != nil {
		return err
	}
	return bed.AwaitControllers(ctx)
}
