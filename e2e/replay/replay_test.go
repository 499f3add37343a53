package replay

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/internal/fatal"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// outcome is what one run has cost.
type outcome struct {
	// stops counts the times that the job needed a person, by the fault that caused them.
	stops map[fault]int
	// soundDrained are nodes without a fault that Muster took out of service, and soundAvoided those that it tested on a suspicion.
	soundDrained, soundAvoided int
	// repaired counts the nodes that returned by themselves.
	repaired, repairedByStaff int
	injected                  int
	useful                    float64
}

func TestLlama3NeedsAPersonOnlyForItsLastingBugs(t *testing.T) {
	if unexpectedInterruptions != 419 {
		t.Fatalf("the counts add up to %d", unexpectedInterruptions)
	}
	for word := range strings.SplitSeq(*levels, ",") {
		at, err := strconv.ParseUint(word, 10, 32)
		fatal.On(t, err)
		outcomes := make([]outcome, *seeds)
		t.Run("level "+word, func(t *testing.T) {
			for i := range outcomes {
				t.Run(fmt.Sprint("seed ", i+1), func(t *testing.T) {
					t.Parallel()
					if outcomes[i] = replay(t, uint64(i+1), uint32(at)); at >= level.AutoResume {
						outcomes[i].check(t)
					}
				})
			}
		})
		t.Logf("level %d, %d nodes, mean of %d seeds: %s", at, *jobNodes, *seeds, summarize(outcomes))
	}
}

func (o outcome) check(t *testing.T) {
	for cause, count := range o.stops {
		if cause != lastingBug {
			t.Errorf("%d stops because of %s", count, cause)
		}
	}
	if o.stops[lastingBug] != *lastingBugs {
		t.Errorf("%d lasting bugs led to %d stops", *lastingBugs, o.stops[lastingBug])
	}
	if o.repaired == 0 && *resetPercent+*rebootPercent > 0 {
		t.Error("no node returned through a repair")
	}
	if o.soundDrained > 0 {
		t.Errorf("%d sound nodes were drained", o.soundDrained)
	}
}

func summarize(outcomes []outcome) string {
	count, stops := float64(len(outcomes)), map[fault]float64{}
	var drained, avoided, useful, total, repaired, byStaff float64
	for _, o := range outcomes {
		drained, avoided, useful = drained+float64(o.soundDrained), avoided+float64(o.soundAvoided), useful+o.useful
		repaired, byStaff = repaired+float64(o.repaired), byStaff+float64(o.repairedByStaff)
		for cause, n := range o.stops {
			stops[cause] += float64(n)
			total += float64(n)
		}
	}
	text := fmt.Sprintf("useful time %.1f %%, sound nodes drained %.2f and tested as suspects %.2f, nodes repaired by Muster %.1f and by the staff %.1f, stops %.2f",
		100*useful/count, drained/count, avoided/count, repaired/count, byStaff/count, total/count)
	for _, cause := range slices.Sorted(maps.Keys(stops)) {
		text += fmt.Sprintf("\n%8.2f %s", stops[cause]/count, cause)
	}
	return text
}

func replay(t *testing.T, seed uint64, level uint32) outcome {
	w := newWorld(t, seed, level)
	w.runUntil(2 * time.Minute)
	w.submit()
	for hour := time.Hour; hour < runLength && w.repairsItself(); hour += 6 * time.Hour {
		w.after(hour, w.letTimePass)
	}
	interruptions := drawInterruptions(rand.New(rand.NewPCG(seed, 0)))
	for _, i := range interruptions {
		w.after(i.at, func() { w.interrupt(i.fault) })
	}
	w.runUntil(runLength)
	for w.outcome.injected < len(interruptions) && w.elapsed < 2*runLength {
		w.runUntil(w.elapsed + time.Hour)
	}
	w.runUntil(w.elapsed + 6*time.Hour) // The last interruption has its consequences.
	if r := w.training.run; r != nil {
		w.stall(r)
		w.commit()
	}
	fatal.On(t, fsm.CheckInvariants(w.view))
	if w.outcome.injected != len(interruptions) {
		t.Errorf("only %d of %d interruptions met a running training", w.outcome.injected, len(interruptions))
	}
	w.outcome.useful = float64(w.training.reached) / w.elapsed.Seconds()
	return w.outcome
}

// interrupt is put off until the job trains, because the published counts are of interruptions of the training.
func (w *world) interrupt(f fault) {
	r := w.training.run
	var victim *node
	if r != nil {
		victim = w.anyOf(r)
	}
	if r == nil || !r.isTraining || w.fleet.isCutOff || victim.fault != noFault || f == lastingBug && w.training.bugAt != 0 {
		w.after(time.Duration(w.rng.ExpFloat64()*float64(runLength/unexpectedInterruptions)), func() { w.interrupt(f) })
		return
	}
	w.outcome.injected++
	w.syncNodes()
	switch f {
	case deadNode:
		w.stall(r)
		w.kill(victim)
	case rackLoss:
		w.stall(r)
		for _, n := range w.fleet.nodes[1:] {
			if n.spec.Block == victim.spec.Block && n.isAlive() && !n.isInRepair {
				w.kill(n)
			}
		}
	case liveCheck:
		w.stall(r)
		w.afflict(victim, f)
		w.reportHealth(victim, false, nil)
	case foundCrash, lemon:
		w.afflict(victim, f)
		w.crash(r, victim)
	case foundHang, unfoundHang:
		w.afflict(victim, f)
		w.hang(r)
	case corruption:
		w.afflict(victim, f)
		w.spoil(r)
	case passingHang:
		w.hang(r)
	case passingCrash:
		w.crash(r, victim)
	case lastingBug:
		w.crash(r, victim)
		w.training.bugAt = r.step
	case planned:
		w.stall(r)
		w.save(r)
		w.updateJob(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}})
	case networkDown:
		w.cutManagementNetwork()
	}
}

func (w *world) updateJob(request *apiv1.UpdateJobRequest) {
	request.JobIds = []uint32{w.training.job}
	w.propose(owner, &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: &logv1.UpdateJobs{Request: request}}}, nil)
}

// watchForStop calls a person if the job is held, has ended, or has not restarted for an hour.
func (w *world) watchForStop() {
	status := w.view.Job(w.training.job).GetStatus()
	isStuck := w.training.run == nil && w.elapsed-w.training.lastEnd >= time.Hour
	if status == nil || w.training.isStopped || status.Held == 0 && !fsm.Ended(status.State) && !isStuck {
		return
	}
	w.training.isStopped = true
	cause, culprits := w.findCause()
	w.outcome.stops[cause]++
	if w.level >= level.AutoResume && cause != lastingBug {
		w.t.Logf("after %v the job stops because of %s: %s", w.elapsed.Round(time.Minute), cause, status.Sentence)
		for number := max(status.Attempt, 8) - 7; number <= status.Attempt; number++ {
			d := w.view.Attempt(w.training.job, number).GetDiagnosis()
			w.t.Logf("attempt %d: %s; %s", number, d.GetCauseMessage(), d.GetActionMessage())
		}
	}
	if w.level >= level.Interventions && status.Intervention == nil {
		w.t.Errorf("after %v the job waits for a person and does not say so: %v", w.elapsed, status)
	}
	w.after(*responseTime, func() {
		w.training.isStopped, w.training.bugAt, w.training.lastEnd = false, 0, w.elapsed
		for _, n := range culprits {
			if !n.isInRepair {
				w.sendToRepair(n)
			}
		}
		switch status := w.view.Job(w.training.job).Status; {
		case status.Held != 0:
			w.updateJob(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: false}})
		case fsm.Ended(status.State):
			w.updateJob(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}})
		}
	})
}

// findCause returns the worst fault of the last attempt, and its faulty nodes.
func (w *world) findCause() (cause fault, culprits []*node) {
	present := map[fault]bool{lastingBug: w.training.bugAt != 0}
	for _, n := range w.nodesOf(w.attempt()) {
		if n.fault != noFault {
			present[n.fault], culprits = true, append(culprits, n)
		}
	}
	for _, f := range []fault{lastingBug, corruption, unfoundHang, foundHang, lemon, foundCrash} {
		if present[f] {
			return f, culprits
		}
	}
	return "several faults in a row, or too few nodes", culprits
}
