package fsm

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/repair"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAHangIsShownWithinTwoMinutesAndEndedWithinFive(t *testing.T) {
	for name, before := range map[string]func(*watchedRun){
		"just after a report":  func(w *watchedRun) { w.train(122) },
		"just before a report": func(w *watchedRun) { w.train(180) },
		"after a single line":  func(w *watchedRun) { w.train(1) },
		"with only saves":      func(w *watchedRun) { w.survive(onlySaving, 100) },
		"after a long evaluation": func(w *watchedRun) {
			w.train(100)
			w.survive(computing, hourS)
			w.train(100)
		},
		"in a second training": func(w *watchedRun) {
			w.train(100)
			w.survive(activity{hasExited: true}, 10*minuteS)
			w.step = 0
			w.train(100)
		},
		"after a look into the job": func(w *watchedRun) {
			w.train(100)
			w.exit(w.srun("nvidia-smi"), 0)
		},
		"after a hang elsewhere": func(w *watchedRun) {
			w.train(100)
			w.play(idling, hourS)
			w.restart()
			w.train(500)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := startWatchedRun(t)
			before(w)
			w.expectHang(idling, 2*minuteS, 270)
		})
	}
}

func TestARestartThatHangsBeforeItsFirstStepIsEnded(t *testing.T) {
	w := startWatchedRun(t)
	w.train(100)
	w.restart()
	w.expectHang(idling, 2*minuteS, 9*minuteS)
}

func TestASaveThatIsFoundAfterACrashShowsThatTheRestartIsATraining(t *testing.T) {
	w := startWatchedRun(t)
	w.survive(computing, 30)
	w.restart()
	w.survive(idling, 10*minuteS) // Nothing has shown that yet.

	w.restart()
	w.survive(computing, 30)
	w.must(member, &logv1.EndAttempt{JobId: w.job, Fence: w.fence, Failure: classHardware, Sentence: "a switch is dead"})
	w.runProgram(onlySaving, onlySaving.saveS)
	w.restart()
	w.expectHang(idling, 2*minuteS, 9*minuteS)
}

func TestTwoSavesThatOneScanFindsAfterALongStartGiveTheRhythm(t *testing.T) {
	w := startWatchedRun(t)
	w.survive(computing, 4*minuteS)
	for i, ageS := range []int64{41, 29} {
		saved := checkpointAt(uint64(10 + 10*i))
		saved.JobId, saved.Fence, saved.ModifyTime = w.job, w.fence, w.stamp()
		saved.ModifyTime.Seconds -= ageS
		w.must(alice, &logv1.CommitCheckpoint{Checkpoint: saved})
	}
	w.expectHang(idling, 90, 4*minuteS)
}

func TestAHangOnANodeWithoutStorageIsEnded(t *testing.T) {
	w := startWatchedRun(t)
	w.train(100)
	w.expectHang(activity{withoutStorage: 1}, 2*minuteS, 5*minuteS)
}

func TestNoSoundJobIsKilled(t *testing.T) {
	// Each of these follows some minutes of training, and the training goes on afterwards.
	for name, pause := range map[string]func(*watchedRun){
		"an evaluation":            func(w *watchedRun) { w.survive(computing, hourS) },
		"an unreadable evaluation": func(w *watchedRun) { w.survive(activity{isOpaque: true}, hourS) },
		"an export afterwards":     func(w *watchedRun) { w.survive(activity{works: true, hasExited: true}, 5*hourS) },
		"an idle script": func(w *watchedRun) {
			w.survive(activity{hasExited: true}, 10*minuteS)
			w.survive(idling, 5*hourS) // Its agent has restarted.
		},
		"a first save with lulls": func(w *watchedRun) {
			for range 10 {
				w.survive(computing, 10)
				w.survive(idling, 90)
			}
			w.survive(idling, 200)
		},
		"a compilation on a restart": func(w *watchedRun) {
			w.restart()
			w.survive(computing, 2*hourS)
		},
		"a restart with nothing to train": func(w *watchedRun) {
			w.survive(activity{hasExited: true}, 10*minuteS)
			w.restart()
			w.survive(idling, hourS)
		},
		"steps that slow down tenfold": func(w *watchedRun) {
			for _, stepS := range []int64{10, 100, 1000} {
				w.survive(activity{stepS: stepS}, 10*stepS)
			}
		},
		"saves while the log is buffered": func(w *watchedRun) { w.survive(activity{saveS: 2 * minuteS}, 30*minuteS) },
		"an outage of storage": func(w *watchedRun) {
			w.survive(activity{withoutStorage: 3}, 5*hourS)
			w.survive(idling, 3*minuteS)
		},
		"an absent agent": func(w *watchedRun) {
			w.survive(activity{isAgentAway: true}, 5*hourS)
			w.survive(idling, 3*minuteS)
		},
		"an old agent": func(w *watchedRun) { w.survive(activity{oldAgent: 3}, hourS) },
		"an outage of the controllers": func(w *watchedRun) {
			w.survive(idling, 2*minuteS)
			w.idleFor(5 * time.Hour)
			w.survive(idling, 3*minuteS)
		},
		"a suspension": func(w *watchedRun) {
			for _, suspends := range []bool{true, false} {
				w.survive(idling, 3*minuteS)
				change := &apiv1.UpdateJobRequest_Suspend{Suspend: suspends}
				w.must(root, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{w.job}, Change: change}})
			}
			w.survive(idling, 3*minuteS)
		},
		"a grace period": func(w *watchedRun) {
			w.survive(idling, 3*minuteS)
			w.must(member, &logv1.NoticeAttempt{JobId: w.job, Fence: w.fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_DRAIN, LeadS: 120})
			w.survive(idling, 2*minuteS)
		},
		"an srun that fetches its image": func(w *watchedRun) {
			spec := &apiv1.StepSpec{Args: []string{"true"}, WorkDir: "/home", Resources: &apiv1.ResourceRequest{NodesMin: 1, Overlap: true}}
			w.must(alice, &logv1.CreateStep{JobId: w.job, Spec: spec})
			w.survive(idling, 20*minuteS)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := startWatchedRun(t)
			w.train(200)
			pause(w)
			w.survive(stepping, 70)
			a := w.attempt()
			isWarned := a.Watch.WarningMessage != "" || a.LastInspection != nil || w.status(w.job).Intervention != nil
			if isWarned || a.Watch.Phase != apiv1.ProgressWatch_PHASE_TRAINING || a.Watch.Inspections > 25 {
				t.Errorf("when the steps have returned: %s", text(a.Watch))
			}
		})
	}
}

func TestAJobThatHasNeverTrainedIsToldSoOnceAndLeftAlone(t *testing.T) {
	w := startWatchedRun(t)
	w.restart()
	w.survive(idling, 5*hourS)
	a := w.attempt()
	if a.Watch.Inspections > 0 || len(a.Signals) != 1 || !strings.Contains(a.Signals[0].Notification, "no progress recognised") {
		t.Error(text(a))
	}
}

func TestATrainingHasFinishedWhenItsStepHasCompleted(t *testing.T) {
	w := startWatchedRun(t)
	step := w.srun("train")
	w.train(5)
	w.exit(step, 0)
	w.survive(idling, hourS)
}

func TestASteadyTrainingIsNeverInspected(t *testing.T) {
	for _, doing := range []activity{stepping, {stepS: 45}, {stepS: 600}, {saveS: 900}} {
		w := startWatchedRun(t)
		if w.survive(doing, hourS); w.attempt().Watch.Inspections > 0 {
			t.Errorf("%+v: %s", doing, text(w.attempt().Watch))
		}
	}
}

func TestAPersonIsToldOfALongSilenceButNotOfARegularOne(t *testing.T) {
	w := startWatchedRun(t)
	w.must(root, webhookAddition(testWebhook("all", "job.quiet", "job.needs_intervention"), false))
	told := []string{"job.quiet 1 >RUNNING", "job.needs_intervention 1 >RUNNING"}
	for range 3 {
		w.train(200)
		w.survive(computing, 20*minuteS)
	}
	w.expectEvents("all", told...)
	if signals := w.attempt().Signals; len(signals) != 1 {
		t.Errorf("the output has: %v", signals)
	}
	w.survive(computing, 3*hourS)
	w.expectEvents("all", told...)
	w.expectHang(computing, 1, hourS)
	if needed := w.status(w.job).Intervention; needed != nil {
		t.Errorf("after the end: %v", needed)
	}
}

func TestAWrongVerdictIsOutgrownBeforeTheJobIsHeld(t *testing.T) {
	for name, c := range map[string]struct {
		trainS, quietS int64
		doing          activity
	}{
		"a wait in the training": {200, hourS, idling},
		"a wait at the start":    {0, hourS, idling},
		"a very long evaluation": {200, 6 * hourS, computing},
	} {
		t.Run(name, func(t *testing.T) {
			w := startWatchedRun(t)
			w.survive(onlySaving, 10)
			for kills := 0; ; kills++ {
				if !w.restart() || kills > 2 {
					t.Fatalf("a wrong verdict repeats: %s", text(w.status(w.job)))
				}
				if w.train(c.trainS); w.play(c.doing, c.quietS) == 0 {
					break
				}
			}
			// The same phase at another step, or at the next start, is known to be sound.
			if w.train(500); c.trainS == 0 {
				w.restart()
			}
			w.survive(c.doing, c.quietS)
		})
	}
}

func TestAStartThatAFormerSuspectHasStalledEarnsNoLongerLimit(t *testing.T) {
	for _, formerSuspect := range []string{"n1", "n2"} {
		w := startWatchedRun(t)
		w.train(100)
		w.restart()
		w.expectHang(idling, 2*minuteS, 9*minuteS)
		w.m.s.NodeByName(formerSuspect).Repairs = []*apiv1.RepairRecord{{Time: w.m.store.Now(), Fault: repair.FaultSuspect}}
		w.current().Diagnosis = &apiv1.Diagnosis{BlamedNodes: []string{"n2"}}
		next := progress.StartWatch(&w.m.s.View, &apiv1.Attempt{JobId: w.job, Number: w.fence.Attempt + 1})
		if isLonger := next.Memory.HungStart != nil; isLonger != (formerSuspect == "n1") {
			t.Errorf("n2 is blamed, and %s was a suspect: the next start has %s", formerSuspect, text(next.Memory))
		}
	}
}

func TestAHangThatRepeatsEndsInAHold(t *testing.T) {
	for _, trainS := range []int64{0, 200} {
		w := startWatchedRun(t)
		w.survive(onlySaving, 10)
		for w.restart() {
			w.train(trainS)
			if w.play(idling, 24*hourS) == 0 || w.fence.Attempt > 8 {
				t.Fatalf("attempt %d: %s", w.fence.Attempt, text(w.attempt().Watch))
			}
			t.Log(w.current().EndSentence)
		}
	}
}

func TestAJobsOwnTimeoutIsLeftToItsFirstNode(t *testing.T) {
	for _, hang := range []*apiv1.HangDetection{{TimeoutS: 1800}, {LeastTimeoutS: 600}} {
		w := startWatchedRun(t, func(spec *apiv1.JobSpec) { spec.Recovery.Hang = hang })
		w.train(100)
		if w.survive(idling, 29*minuteS); w.warnedS == 0 {
			t.Errorf("%v: no warning", hang)
		}
		var numbers []uint32
		timeOut := func(silentS int64, lastSign *timestamppb.Timestamp) bool {
			w.report(1, w.job, w.fence, &logv1.Hung{SilentSince: &timestamppb.Timestamp{Seconds: w.ms/1000 - silentS}})
			number := w.current().Hang.Number
			numbers = append(numbers, number)
			for node := range uint32(3) {
				w.report(node+1, w.job, w.fence, &logv1.HangInspected{Number: number, LastTime: lastSign})
			}
			return w.attempt().Failure == classHang
		}
		if timeOut(600, w.stamp()) {
			t.Error("a sound job is killed although another node has heard a step")
		}
		if w.survive(activity{saveS: 1800}, 1800); timeOut(1800, nil) {
			t.Error("a sound job is killed although it has just saved")
		}
		if w.survive(computing, 1800); !timeOut(1800, nil) || numbers[0] >= numbers[1] || numbers[1] >= numbers[2] {
			t.Errorf("%v, inspections %v: %s", hang, numbers, text(w.attempt()))
		}
	}
}

func TestOlderLevelsAndAgentsKeepTheirTimeout(t *testing.T) {
	s := startScript(t, level.WatchedSilences-1)
	if hang := s.check().Job(s.job).Spec.Recovery.Hang; hang.NeedsTwoSignals || s.attempt().Watch != nil {
		t.Errorf("%v: %s", hang, text(s.attempt()))
	}
	w := startWatchedRun(t)
	w.train(100)
	w.survive(activity{oldAgent: 1}, 10*minuteS)
	w.report(1, w.job, w.fence, &logv1.Hung{SilentS: 600})
	if w.play(idling, minuteS) == 0 || len(w.attempt().Signals) > 0 {
		t.Error(text(w.attempt()))
	}
}

func TestOneNodeReportsForAllUntilItFallsSilent(t *testing.T) {
	w := startWatchedRun(t)
	for _, c := range []struct {
		node, reporter uint32
		loss           *int64
	}{{1, 1, nil}, {2, 1, nil}, {3, 3, new(int64(2))}, {2, 3, new(int64(2))}} {
		w.report(c.node, w.job, w.fence, &logv1.Progressed{Step: 1, LossMicros: c.loss})
		if got := w.attempt().Watch.Reporter; got != c.reporter {
			t.Errorf("after node %d, node %d reports", c.node, got)
		}
	}
	if w.survive(computing, 2*minuteS); w.attempt().Watch.Reporter != 0 {
		t.Error(text(w.attempt().Watch))
	}
}

func TestGoodputDoesNotCallARunningHangUseful(t *testing.T) {
	for doing, wantS := range map[activity]uint64{idling: 100, computing: 280} {
		w := startWatchedRun(t)
		w.train(101)
		w.survive(doing, 3*minuteS)
		got := checkpoint.Goodput(w.check().Job(w.job), []*apiv1.Attempt{w.attempt()}, nil, time.UnixMilli(w.ms), 0)
		if usefulS := got.Split.UsefulMs / 1000; usefulS+1 < wantS || usefulS > wantS+1 {
			t.Errorf("%+v: %v", doing, got.Split)
		}
	}
}
