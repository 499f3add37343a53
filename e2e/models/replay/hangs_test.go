package replay

import (
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The controllers' own hang detection needs a report every minute, which would make the replay far slower. So the job
// has a timeout that never runs out, and the model reports each hang when the controllers would end it.
const (
	unreachedTimeout = 7 * 24 * time.Hour
	// inspectionLag is how much later than its limit a hang is ended.
	inspectionLag = 10 * time.Second
	// A hang at the same place as the last one gets limitGrowth times as long, up to workingLimit.
	limitGrowth  = 5
	workingLimit = 4 * time.Hour
)

// pairPassTime is what the pair check takes on sound nodes. Beside a culprit that it finds, it runs into pairTimeout.
const pairPassTime, pairTimeout = 30 * time.Second, 2 * time.Minute

// hangVerdict says where the training was last ended as hung, and after how long a silence.
type hangVerdict struct {
	step, trainedS uint64
	silence        time.Duration
}

// searchRound names a round of a search in pairs.
type searchRound struct{ attempt, round uint32 }

func (w *world) searchesHangs() bool { return w.level >= level.PairSearches }

func (w *world) hang(r *run) {
	w.stall(r)
	verdict := w.judgeHang(r)
	w.during(r, verdict.silence, func() {
		w.training.lastHang = verdict
		hung := &logv1.Hung{SilentS: uint32(verdict.silence / time.Second)}
		w.reportTask(r.nodes[0], r.attempt, &logv1.TaskReport{Event: &logv1.TaskReport_Hung{Hung: hung}})
	})
}

// judgeHang follows fsm/internal/silence.
func (w *world) judgeHang(r *run) hangVerdict {
	if !w.searchesHangs() {
		return hangVerdict{silence: hangTimeout}
	}
	stillLimit := *standstill + inspectionLag
	now, last := hangVerdict{r.step, r.step - r.attempt.Resume.GetStep(), stillLimit}, w.training.lastHang
	shorterS, longerS := min(now.trainedS, last.trainedS), max(now.trainedS, last.trainedS)
	if isSamePlace := now.step == last.step || longerS-shorterS <= longerS/20+2; isSamePlace {
		now.silence = min(max(stillLimit, limitGrowth*last.silence), workingLimit)
	}
	return now
}

// inspectHang has every node report its stacks, and what NCCL's counts say of its ranks.
func (w *world) inspectHang(a *apiv1.Attempt) {
	for rank, n := range w.nodesOf(a) {
		where := "all_reduce"
		if n.fault != noFault && n.showsInStacks {
			where = "synchronize"
		}
		part := &logv1.HangInspected{Number: a.Hang.Number, Stacks: []*apiv1.Stack{{Frames: where, Processes: 1}}}
		if n.fault != noFault && n.showsInCounts && w.searchesHangs() {
			part.Lag = &apiv1.CollectiveLag{Rank: uint32(rank), Collectives: 1}
		}
		w.reportTask(n, a, &logv1.TaskReport{Event: &logv1.TaskReport_HangInspected{HangInspected: part}})
	}
	w.after(a.Hang.Deadline.AsTime().Sub(w.now())+time.Second, func() {})
}

func (w *world) answerPairSearch(n *node, a *apiv1.Attempt, answer *apiv1.PairAnswer) {
	w.reportTask(n, a, &logv1.TaskReport{Event: &logv1.TaskReport_PairAnswer{PairAnswer: answer}})
}

// followPairSearch has the nodes run the tests of a new round, or confirm their cleanup when the search is over.
func (w *world) followPairSearch(a *apiv1.Attempt) {
	if a.PairSearch == nil {
		for _, n := range w.training.searched {
			w.confirmCleanup(n, a)
		}
		w.training.searched = nil
		return
	}
	round := searchRound{a.Number, a.PairSearch.Round}
	if round == w.training.lastRound {
		return
	}
	if w.training.lastRound = round; round.round == 1 {
		w.outcome.searches++
	}
	for _, test := range a.PairSearch.Running {
		pair := []*node{w.fleet.nodes[test.First], w.fleet.nodes[test.Second]}
		result, takes := apiv1.PairAnswer_RESULT_PASSED, pairPassTime
		if slices.ContainsFunc(pair, func(n *node) bool { return n.fault != noFault && n.failsInPairs || !n.isAlive() }) {
			result, takes = apiv1.PairAnswer_RESULT_FAILED, pairTimeout
		}
		for _, n := range pair {
			w.after(takes, func() { w.answerPairSearch(n, a, &apiv1.PairAnswer{Round: round.round, Result: result}) })
		}
	}
}

// The default assumptions leave no hang to the other tests, because stacks show every culprit.
func TestAHiddenCulpritStopsTheJobOnlyIfEveryTestMissesIt(t *testing.T) {
	for _, c := range []struct {
		nature          nature
		stops, searches int
	}{
		{nature{showsInCounts: true}, 0, 0},
		{nature{failsInPairs: true}, 0, 1},
		{nature{}, 1, 2},
	} {
		w := newWorld(t, 1, level.Max)
		w.runUntil(2 * time.Minute)
		w.submit()
		w.runUntil(time.Hour)
		culprit := w.anyOf(w.training.run)
		culprit.fault, culprit.nature = unfoundHang, c.nature
		w.hang(w.training.run)
		w.runUntil(12 * time.Hour)
		if o := w.outcome; o.stops[unfoundHang] != c.stops || o.searches != c.searches || o.soundSuspected > 0 {
			t.Errorf("%+v: %d stops because of %s, %d searches, %d sound suspects", c, o.stops[unfoundHang], unfoundHang, o.searches, o.soundSuspected)
		}
		if r := w.training.run; r == nil || !r.isTraining {
			t.Errorf("%+v: the job does not train again", c)
		}
	}
}
