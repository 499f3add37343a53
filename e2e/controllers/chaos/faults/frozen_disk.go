package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// mountPoint is where a host's shell finds its disk.
const mountPoint = `"$MUSTER_ROOT/var/lib/muster"`

// frozenFollower blocks every write to a follower's disk. The controller still answers, but stores nothing.
type frozenFollower struct {
	// candidates are two controllers, so at least one is a follower.
	candidates []string
}

func drawFrozenFollower(random *rand.Rand) Fault {
	return frozenFollower{shuffled(random, testbed.Controllers)[:2]}
}

// Describe names no host. Inject adds the chosen one to the journal. A process that waits for the disk cannot be killed or paused.
func (f frozenFollower) Describe() Description {
	return Description{claims: claimParts(f.candidates, processes, disk, programs)}
}

func (f frozenFollower) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	follower := f.candidates[0]
	members, _ := bed.Host(testbed.Admin).Run(ctx, "timeout 5 muster cluster members") // Without a leader, either will do.
	if regexp.MustCompile(`(?m)^` + follower + `\S* +leader`).MatchString(members) {
		follower = f.candidates[1]
	}
	end := bed.Begin(history.Fault{Kind: "frozen-disk", Hosts: []string{follower}})
	defer end()
	// The trap also thaws the disk if the run is interrupted.
	line := fmt.Sprintf("mountpoint -q %s && trap 'fsfreeze -u %[1]s' EXIT && fsfreeze -f %[1]s && sleep %.3f", mountPoint, duration.Seconds())
	return runWhenOn(context.WithoutCancel(ctx), bed.Host(follower), line)
}
