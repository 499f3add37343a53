package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// unusableDirectory remounts the disk of a node's agent.
type unusableDirectory struct {
	node string
	// option is noexec, or abort, which makes ext4 read-only as an I/O error does.
	option string
}

func drawUnusableDirectory(random *rand.Rand) Fault {
	return unusableDirectory{pickOne(random, testbed.Nodes), pickOne(random, []string{"noexec", "abort"})}
}

func (f unusableDirectory) Describe() Description {
	return describeOn(f.node, f.option, processes, disk)
}

func (f unusableDirectory) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	host := bed.Host(f.node)
	if err := runWhenOn(ctx, host, "mount -o remount,"+f.option+" "+mountPoint); err != nil {
		return err
	}
	testbed.Sleep(ctx, duration)
	if f.option == "abort" {
		return host.PowerOff() // Only a new mount repairs it.
	}
	return runWhenOn(ctx, host, "mount -o remount,exec "+mountPoint)
}
