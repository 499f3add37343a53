package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// killSupervisorOf kills one supervisor that has a child of the given name, and fails if the host has none.
const killSupervisorOf = `for stat in /proc/[0-9]*/stat; do
	read -r _ name _ parent _ < $stat || continue
	if [[ $name == '(%s)' && $(readlink /proc/$parent/exe) == */muster-supervisor* ]]; then kill -KILL $parent; exit; fi
done; false`

// supervisorKill kills the supervisor of a batch script or of a rank, as the kernel may when memory runs out.
type supervisorKill struct {
	// preference has all nodes. The first one with such a supervisor loses it.
	preference []string
	// child is srun for a batch script, and bash for a rank.
	child string
}

func drawSupervisorKill(random *rand.Rand) Fault {
	return supervisorKill{shuffled(random, testbed.Nodes), pickOne(random, []string{"srun", "bash"})}
}

// Describe names no host. Inject adds the chosen one to the journal.
func (f supervisorKill) Describe() Description {
	return Description{Detail: "the parent of " + f.child, claims: claimParts(testbed.Nodes, processes)}
}

func (f supervisorKill) Inject(ctx context.Context, bed *testbed.Testbed, _ time.Duration) error {
	return testbed.Retry(ctx, func() (err error) {
		for _, node := range f.preference {
			if _, err = bed.Host(node).Run(ctx, fmt.Sprintf(killSupervisorOf, f.child)); err == nil {
				bed.Begin(history.Fault{Kind: "lost-supervisor", Hosts: []string{node}})()
				break
			}
		}
		return err
	})
}
