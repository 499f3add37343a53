package site

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var (
	firstSeed  = flag.Int("first-seed", 1, "the first seed")
	seeds      = flag.Int("seeds", 12, "how many seeds to run")
	onlyClause = flag.String("clause", "", "judge only the clauses that have this text")
	storyLines = flag.Int("story", 40, "how many of the last events a failure prints")
)

// TestMain lets garbage pile up, which saves time.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	os.Exit(m.Run())
}

func TestForTwoMonthsARunTrainsOrAPersonIsTold(t *testing.T) {
	var mu sync.Mutex
	total := counts{}
	t.Cleanup(func() {
		for _, what := range slices.Sorted(maps.Keys(total)) {
			t.Logf("%7d %s", total[what], what)
		}
	})
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			w := liveTwoMonths(t, uint64(seed))
			if w.violation != nil {
				t.Error(w.violation.report)
			} else if w.counts["restarts"] == 0 {
				t.Errorf("no run has restarted: %v", w.counts)
			}
			mu.Lock()
			defer mu.Unlock()
			for what, count := range w.counts {
				total[what] += count
			}
		})
	}
}

// liveTwoMonths stops at the first violation.
func liveTwoMonths(t *testing.T, seed uint64) *world {
	w := newWorld(t, seed, blockSize*(3+int(seed%2)))
	isBusy := true
	w.repeat(10*day, func() { isBusy = w.chance(75) })
	w.repeat(8*time.Hour, func() {
		if isBusy {
			w.fillQueue()
		}
	})
	w.repeat(8*day, w.submitUrgentJob)
	w.repeat(8*day, w.announceMaintenance)
	w.repeat(5*day, w.reserveForOthers)
	w.repeat(3*day, w.reviseReservation)
	w.repeat(5*day, w.drainSomeNode)
	w.repeat(10*day, w.elect)
	w.repeat(4*day, func() { w.kill(w.anyNode()) })
	for _, team := range w.teams {
		w.repeat(12*time.Hour, func() {
			if team.run == nil {
				w.tidyReservations()
				w.beginTraining(team)
			}
		})
		w.repeat(2*day, func() { w.interrupt(team) })
		w.repeat(3*day, func() { w.changeSomeRule(team) })
	}
	w.runFor(61 * day)
	if err := fsm.CheckInvariants(w.view); err != nil {
		w.violate(sanity, nil, "%v", err)
	}
	return w
}

// interrupt lets a team's run fail in some way, if it runs.
func (w *world) interrupt(t *team) {
	j := t.run
	if j == nil || j.attempt == nil {
		return
	}
	nodes := w.nodesOf(w.view.Attempt(j.id, j.attempt.Number))
	switch draw := w.rng.IntN(100); {
	case draw < 55:
		w.crash(j)
	case draw < 80:
		w.kill(oneOf(w, nodes...))
	case draw < 90:
		w.kill(oneOf(w, nodes...))
		w.after(w.between(0, 10*time.Minute), func() { w.kill(oneOf(w, nodes...)) })
	case draw < 95:
		w.tell("an outage begins for job %d", j.id)
		j.failsUntil = w.now.Add(20 * time.Minute)
		if w.chance(15) {
			j.failsUntil = w.now.Add(7 * time.Hour)
		}
		w.crash(j)
	default:
		w.tell("job %d is restarted on request", j.id)
		w.updateJob(j.owner, j, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Restart{Restart: &apiv1.RestartRequest{}}})
	}
}

func (w *world) changeSomeRule(t *team) {
	if t.run == nil || t.run.attempt == nil {
		return
	}
	w.changeRule(t, oneOf(w, changes...), w.between(time.Hour, day))
	w.after(w.between(time.Minute, time.Hour), func() { w.interrupt(t) })
}

func (w *world) drainSomeNode() {
	n, within := w.anyNode(), oneOf(w, 0, 10*time.Minute, 6*time.Hour)
	w.tell("%s is drained within %v", n.spec.Name, within)
	w.updateNode(n, &apiv1.UpdateNodesRequest{Reason: "fan", EndWorkAfterS: seconds(within), Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}})
	w.after(within+w.between(time.Hour, day), func() { w.repair(n) })
}

func TestEveryReasonToWaitHasAChangeOrAnExcuse(t *testing.T) {
	for _, name := range apiv1.WaitReason_name {
		reason := strings.TrimPrefix(name, "WAIT_REASON_")
		hasChange := slices.ContainsFunc(changes, func(c change) bool { return c.reason == reason })
		if _, isExcused := excusedReasons[reason]; hasChange == isExcused {
			t.Errorf("%s needs either a change that causes it or an excuse, in rules_test.go", reason)
		}
	}
}

// Each change meets a run that crashes, or that its owner requeues. A change that claims a reason must cause it.
func TestEachChangeOfARuleKeepsTheGuarantee(t *testing.T) {
	for _, c := range changes {
		t.Run(c.name, func(t *testing.T) {
			var reasons []string
			for _, isRequeued := range []bool{false, true} {
				w := meetChange(t, c, isRequeued)
				w.runFor(15 * time.Minute)
				reasons = append(reasons, w.view.Job(w.teams[0].run.id).Status.Reason.String())
				if w.runFor(day); w.violation != nil {
					t.Fatal(w.violation.report)
				}
			}
			if c.reason != "" && !slices.Contains(reasons, "WAIT_REASON_"+c.reason) {
				t.Errorf("the run waits for %v, and not for %s", reasons, c.reason)
			}
		})
	}
}

func TestAReservationDoesNotTakeTheSpareOfARun(t *testing.T) {
	w := newWorld(t, 1, blockSize)
	spec := w.teams[0].trainingSpec(2, 20*day)
	spec.Recovery.Spares = 1
	w.submitTraining(w.teams[0], spec, 19*day)
	w.runFor(time.Hour)
	reserves := func(nodes uint32) bool {
		return w.reserve("course", &apiv1.Reservation{Users: []string{student.Name}, NodeCount: nodes}, time.Hour, day) != ""
	}
	if reserves(2) || !reserves(1) {
		t.Errorf("one node of four is free, and the reservations are %v", w.reservations())
	}
}

func meetChange(t *testing.T, c change, isRequeued bool) *world {
	w := newWorld(t, 1, 3*blockSize)
	team := w.teams[0]
	spec := team.trainingSpec(4, 20*day)
	if strings.Contains(c.name, "reservation") {
		spec.Reservation = w.reserve("run", &apiv1.Reservation{Users: []string{team.user.Name}, NodeCount: 4}, 0, 21*day)
	}
	w.submitTraining(team, spec, 19*day)
	w.runFor(time.Hour)
	w.changeRule(team, c, 12*time.Hour)
	w.after(time.Second, func() {
		if isRequeued && team.run.attempt != nil {
			w.updateJob(team.user, team.run, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}})
		} else {
			w.crash(team.run)
		}
	})
	return w
}
