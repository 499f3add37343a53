package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

const (
	// Faults last from well below the lease (10 s) to twice the lease plus the fence window.
	minDuration, maxDuration = 2 * time.Second, 30 * time.Second
	// maxGap bounds the time between two starts. On average two faults are then active, and at times none.
	maxGap = 14 * time.Second
	// settleTime follows a fault before a conflicting one starts. It covers a boot and the start of the daemons.
	settleTime = 5 * time.Second
)

// Entry is a fault with its place in a schedule.
type Entry struct {
	Kind            string
	Start, Duration time.Duration
	Fault           Fault
	needsLevel      bool
}

func (e Entry) conflictsWith(other Entry) bool {
	return e.Fault.Describe().conflictsWith(other.Fault.Describe())
}

// mustFollow reports whether the entry has to wait for the end of an earlier one.
func (e Entry) mustFollow(earlier Entry) bool {
	return e.conflictsWith(earlier) || (e.needsLevel && earlier.Kind == raiseKind)
}

// Plan returns the schedule of a seed. Kinds are dealt like cards, so each occurs once before any occurs twice. A schedule with
// an upgrade begins with its steps, and passes over the kinds that need the new feature level until that is due.
func Plan(seed uint64, total time.Duration, kinds []Kind, hasUpgrade bool) []Entry {
	random := rand.New(rand.NewPCG(seed, 0))
	var schedule []Entry
	var raiseTime time.Duration
	if hasUpgrade {
		schedule = planUpgrade(random, total)
		raiseTime = schedule[len(schedule)-1].Start
	}
	var deck []int
	for start := time.Duration(0); len(kinds) > 0; deck = deck[1:] {
		if len(deck) == 0 {
			deck = random.Perm(len(kinds))
		}
		kind := kinds[deck[0]]
		entry := Entry{Kind: kind.Name, Fault: kind.draw(random), needsLevel: kind.needsLevel}
		entry.Duration = drawDuration(random, max(minDuration, kind.shortest), maxDuration)
		start += drawDuration(random, 0, maxGap)
		if kind.needsLevel && start < raiseTime {
			continue
		}
		for _, earlier := range schedule {
			if entry.conflictsWith(earlier) {
				start = max(start, earlier.Start+earlier.Duration+settleTime)
			}
		}
		if start+minDuration > total {
			break
		}
		entry.Start, entry.Duration = start, min(entry.Duration, total-start)
		schedule = append(schedule, entry)
	}
	return schedule
}

func drawDuration(random *rand.Rand, least, most time.Duration) time.Duration {
	return (least + time.Duration(random.Int64N(int64(most-least)))).Round(time.Millisecond)
}

// Run injects the faults of a schedule, and returns when all have healed. A fault that overruns delays those that conflict with it.
func Run(ctx context.Context, bed *testbed.Testbed, schedule []Entry) error {
	failures := make([]error, len(schedule))
	healed := make([]chan struct{}, len(schedule))
	var running sync.WaitGroup
	for i, entry := range schedule {
		healed[i] = make(chan struct{})
		running.Go(func() {
			defer close(healed[i])
			testbed.Sleep(ctx, entry.Start)
			for j, earlier := range schedule[:i] {
				if entry.mustFollow(earlier) {
					<-healed[j]
				}
			}
			if ctx.Err() == nil {
				failures[i] = inject(ctx, bed, entry)
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

func inject(ctx context.Context, bed *testbed.Testbed, entry Entry) error {
	description := entry.Fault.Describe()
	end := bed.Begin(history.Fault{Kind: entry.Kind, Hosts: description.Hosts, Detail: description.Detail, IsMild: description.IsMild})
	defer end()
	err := entry.Fault.Inject(ctx, bed, entry.Duration)
	if err == nil {
		return nil
	}
	bed.Logf("FAILED %s: %v", entry.Kind, err)
	return fmt.Errorf("%s on %v at %v: %w", entry.Kind, description.Hosts, entry.Start, err)
}
