package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// brokenHardware makes a node fail the workload's health check. No operator heals it: it lasts until Muster has repaired the node.
type brokenHardware struct{ node string }

func drawBrokenHardware(random *rand.Rand) Fault {
	return brokenHardware{pickOne(random, testbed.Nodes)}
}

// Describe claims every node's hardware, because a cluster of three repairs one node at a time.
func (f brokenHardware) Describe() Description {
	return Description{Hosts: []string{f.node}, claims: claimParts(testbed.Nodes, hardware)}
}

func (f brokenHardware) Inject(ctx context.Context, bed *testbed.Testbed, _ time.Duration) error {
	admin := bed.Host(testbed.Admin)
	if _, err := admin.Run(ctx, fmt.Sprintf("touch %s/broken.%s", bed.Shared, f.node)); err != nil {
		return err
	}
	return bed.Await(ctx, fmt.Sprintf(`[ ! -e %s/broken.%s ] && state=$(sinfo -hN -n %[2]s -o %%T) && [[ $state != *drain* ]]`, bed.Shared, f.node))
}
