package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// Upgrade names the first step of an upgrade, and selects all of them.
const Upgrade = "upgrade"

// planUpgrade returns the steps that take a cluster of the previous release to the highest feature level. They take the first third
// of a run, or longer if other faults hold them up.
func planUpgrade(random *rand.Rand, total time.Duration) []Entry {
	return []Entry{
		{Kind: Upgrade, Fault: upgrade{}, Duration: drawDuration(random, minDuration, maxDuration)},
		{Kind: "rollback-and-upgrade", Fault: rollback{}, Start: total / 8, Duration: drawDuration(random, minDuration, maxDuration)},
		{Kind: raiseKind, Fault: levelRaise{}, Start: total / 3},
	}
}

// upgradeStep describes each step. The steps follow each other, while other faults go on.
type upgradeStep struct{}

func (upgradeStep) Describe() Description {
	return Description{Hosts: members(), claims: claimParts(members(), programs)}
}

// upgrade leaves the members on the previous release for the duration, and then upgrades them.
type upgrade struct{ upgradeStep }

func (upgrade) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	testbed.Sleep(ctx, duration)
	return bed.Upgrade(ctx)
}

// rollback takes all members to the previous release, and upgrades them again.
type rollback struct{ upgradeStep }

func (rollback) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	if err := bed.RollBack(ctx); err != nil {
		return err
	}
	return upgrade{}.Inject(ctx, bed, duration)
}

const raiseKind = "raise-level"

// levelRaise finalizes the upgrade.
type levelRaise struct{ upgradeStep }

func (levelRaise) Inject(ctx context.Context, bed *testbed.Testbed, _ time.Duration) error {
	return bed.Finalize(ctx)
}
