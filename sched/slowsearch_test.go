package sched

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// Every placement satisfies its request and allocates nothing twice. Up to the first blocked job, exactly the
// jobs that an exhaustive search can place are placed. Backfilled jobs do not delay the first blocked job.
func TestPlanAgreesWithASlowSearch(t *testing.T) {
	for _, stream := range streams() {
		var c slowSearchCheck
		for seed := range seedCount(2000) {
			if err := c.run(seededIn(stream, seed)); err != nil {
				t.Fatalf("stream %d, seed %d: %v", stream, seed, err)
			}
		}
		t.Logf("stream %d: %+v", stream, c)
		if c.placed < 1000 || c.refused < 1000 || c.backfilled < 50 || c.replanned < 100 {
			t.Fatal("the random worlds do not reach the cases that they are made for")
		}
	}
}

func TestWorldsThatOnceDisagreedWithTheSlowSearch(t *testing.T) {
	for _, c := range []struct {
		name   string
		stream uint64
		seed   int
	}{
		{"an unusable GPU on a required node hides an impossible layout", 2, 7537},
		{"the fifth backfill reservation blocks a job", 6, 5741},
		{"the third backfill reservation blocks a job", 104, 1410},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := new(slowSearchCheck).run(seededIn(c.stream, c.seed)); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestAnUnavailableNodeDoesNotHideThatAJobCanNeverRun(t *testing.T) {
	onDrained := Request{NodesMin: 1, Include: []string{"n1"}}
	for name, request := range map[string]Request{
		"too many nodes":          {NodesMin: 3, Include: []string{"n1"}},
		"an unknown second node":  {NodesMin: 2, Include: []string{"n1", "n9"}},
		"an impossible component": {Components: []Request{onDrained, {NodesMin: 1, GPUsPerNode: 9}}},
	} {
		v := cluster(2, 8)
		v.TakeOut(0, 0, []NodeID{1})
		j := gang(1, 0, 0, 60)
		j.Request = request
		v.SetJob(j)
		if got := v.Plan(0, DefaultLimits()).Reason(1); got.Code != BadConstraints {
			t.Errorf("%s: %+v, want BadConstraints", name, got)
		}
	}
}

// slowSearchCheck compares passes with the slow search, and counts the cases that it met.
type slowSearchCheck struct {
	hasNetworkRules                        bool
	placed, refused, backfilled, replanned int
}

// run checks three passes over one random world. Jobs end and arrive between the passes.
func (c *slowSearchCheck) run(r *rand.Rand) error {
	newWorld, newJob := randomWorld, randomJob
	if c.hasNetworkRules {
		newWorld, newJob = randomNetworkWorld, randomNetworkJob
	}
	w := newWorld(r)
	now := Time(1_000_000)
	for range 3 {
		v := w.view(r)
		d := v.Plan(now, DefaultLimits())
		if err := w.checkReservedNetwork(d.Reservations); err != nil {
			return fmt.Errorf("%w\n%s", err, v.Dump())
		}
		if err := c.applyDecisions(w, d, now); err != nil {
			return fmt.Errorf("%w\n%s", err, v.Dump())
		}
		if len(d.Reservations) > 0 {
			c.replanned++
			if err := checkReplanning(w.view(r), v.Memory(), d.Reservations[0], now); err != nil {
				return fmt.Errorf("%w; the first pass reserved %+v", err, d.Reservations)
			}
		}
		now += Time(r.IntN(30_000))
		finish(w, r)
		for k := range r.IntN(3) {
			id := JobID(1000*(int(now)%1000) + k + 20)
			if _, runs := w.claims[id]; !runs {
				w.jobs[id] = newJob(r, id, len(w.nodes))
			}
		}
	}
	return nil
}

// applyDecisions starts the placed jobs in queue order, and asks the slow search about the other jobs.
func (c *slowSearchCheck) applyDecisions(w *world, d *Decisions, now Time) error {
	placements := map[JobID]Placement{}
	for _, p := range d.Placements {
		placements[p.Job] = p
	}
	part := &w.partitions[0]
	blocked := false
	for _, j := range order(w) {
		if p, placed := placements[j.ID]; placed {
			if err := w.apply(p, now); err != nil {
				return fmt.Errorf("job %+v placed %+v: %w", j, p, err)
			}
			c.placed++
			c.backfilled += boolInt(blocked)
			continue
		}
		reason := d.Reason(j.ID)
		if reason.Code == None {
			return fmt.Errorf("job %d is neither placed nor explained", j.ID)
		}
		if !blocked && w.possible(j, part) && !contradicts(j, part) {
			return fmt.Errorf("job %+v was not placed (%v) but could be", j, reason)
		}
		blocked = blocked || reason.Code == Resources
		c.refused++
	}
	return nil
}

// checkReplanning plans again on a view in which the placements of a pass have started.
func checkReplanning(v *View, memory *Memory, first Reservation, now Time) error {
	// From scratch, the first blocked job starts no later. Other jobs may start in this pass: the backfill
	// reservations that blocked them may be made on other nodes.
	fresh := v.Plan(now, DefaultLimits())
	if len(fresh.Reservations) == 0 || fresh.Reservations[0].Job != first.Job || fresh.Reservations[0].Start > first.Start {
		return fmt.Errorf("a pass from scratch reserves %+v", fresh.Reservations)
	}
	// With the same limits and the same backfill reservations, nothing is left to start.
	v.Recall(memory)
	if again := v.Plan(now, DefaultLimits()); len(again.Placements) > 0 {
		return fmt.Errorf("a second pass places %+v", again.Placements)
	}
	return nil
}
