package faults

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

const (
	// shortestIsolation lets a task that was not fenced run beside the next attempt for a few seconds.
	shortestIsolation = restartTime + 5*time.Second
	// trainerSearches bounds the wait for a running trainer, at one search a second. A preemption is over sooner.
	trainerSearches = 15
	// trainerCommand is in the command line of a trainer's ranks.
	trainerCommand = "rank.sh train"
	// replicaCommand is in the command line of a replica group's ranks, and of their srun.
	replicaCommand = "bash rank.sh replica"
)

// nodeIsolation cuts a node that runs a trainer off from all hosts and from its power fence, until the trainer has restarted. Only
// self-fencing then keeps the two attempts apart. A random partition seldom does that: most are partial, short, or on another host.
type nodeIsolation struct {
	// preference has all nodes. The first one with a trainer is cut off.
	preference []string
	// strikesGroup chooses a node instead that a job with replica groups outlives.
	strikesGroup bool
}

func drawNodeIsolation(random *rand.Rand) Fault {
	return nodeIsolation{preference: shuffled(random, testbed.Nodes)}
}

func drawGroupIsolation(random *rand.Rand) Fault {
	return nodeIsolation{preference: shuffled(random, testbed.Nodes), strikesGroup: true}
}

func (f nodeIsolation) isTarget(host *testbed.Host) bool {
	if f.strikesGroup {
		return host.Runs(replicaCommand) && !host.Runs("srun "+replicaCommand)
	}
	return host.Runs(trainerCommand)
}

// Describe names no host. Inject adds a partition of the chosen node to the journal.
func (f nodeIsolation) Describe() Description {
	return Description{Detail: "a node that runs a trainer", claims: claimParts(testbed.Nodes, network)}
}

func (f nodeIsolation) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	node := f.chooseNode(ctx, bed)
	peers := slices.DeleteFunc(append(members(), testbed.Admin), func(name string) bool { return name == node })
	cut := partition{host: node, peers: peers, inbound: true, outbound: true}
	description := cut.Describe()
	end := bed.Begin(history.Fault{Kind: "partition", Hosts: description.Hosts, Detail: description.Detail})
	defer end()
	repair := bed.Host(node).BreakFence()
	defer repair()
	return cut.Inject(ctx, bed, duration)
}

// chooseNode settles for an idle node if other faults keep all trainers from running.
func (f nodeIsolation) chooseNode(ctx context.Context, bed *testbed.Testbed) string {
	for range trainerSearches {
		for _, node := range f.preference {
			if f.isTarget(bed.Host(node)) {
				return node
			}
		}
		testbed.Sleep(ctx, time.Second)
	}
	return f.preference[0]
}
