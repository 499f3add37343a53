package fsm

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	finiteWeights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE
	nanWeights    = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
)

func (s *scriptRun) sampled(weights apiv1.CheckpointWeights, step uint64) *apiv1.Checkpoint {
	s.ms += 10_000
	return &apiv1.Checkpoint{
		Path: fmt.Sprint("/out/step-", step), Step: step, Verdict: apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE,
		ModifyTime: s.stamp(), ManifestHash: hashOf(fmt.Append(nil, s.ms)), Weights: weights,
	}
}

func (s *scriptRun) saveWeights(weights apiv1.CheckpointWeights, steps ...uint64) {
	for _, step := range steps {
		s.tell(&logv1.CheckpointSeen{Checkpoint: s.sampled(weights, step)})
	}
}

func (s *scriptRun) expectSteps(want string, which func(*apiv1.Checkpoint) bool) {
	s.t.Helper()
	var steps []string
	for _, c := range s.check().Ledger(s.job) {
		if which(c) {
			steps = append(steps, fmt.Sprint(c.Step))
		}
	}
	if got := strings.Join(steps, " "); got != want {
		s.t.Errorf("steps %q, want %q", got, want)
	}
}

func TestNaNWeightsFailTheAttemptAndAreSkipped(t *testing.T) {
	s := startScript(t, level.Max)
	s.save("/out", 10)
	s.saveWeights(finiteWeights, 20)
	s.save("/out", 30)
	s.saveWeights(nanWeights, 40, 50)
	if a := s.exitScript(0); a.Failure != classUserCode || !strings.Contains(a.Diagnosis.CauseMessage, "step 40 has NaN") {
		t.Fatal(text(a))
	}
	s.expectSteps("30 40 50", (*apiv1.Checkpoint).GetSkipped)
	s.begin()
	s.saveWeights(finiteWeights, 30, 40)
	if a := s.exitScript(0); a.Resume.GetStep() != 20 || a.FinalState != jobCompleted {
		t.Error(text(a))
	}
}

func (s *scriptRun) restartAcceptingNaN(accepts bool) {
	options := proto.CloneOf(s.m.s.Job(s.job).Spec.Checkpoint)
	options.AcceptNan = accepts
	s.mustRestart(s.job, &apiv1.RestartRequest{Checkpoint: options})
}

func TestAcceptingNaNCoversTheSaveAtItsNotice(t *testing.T) {
	for _, accepts := range []bool{false, true} {
		s := startScript(t, level.Max)
		s.restartAcceptingNaN(accepts)
		s.saveWeights(nanWeights, 20)
		if isKept := s.attempt().State == attemptRunning && !s.m.s.Ledger(s.job)[0].Skipped; isKept != accepts {
			t.Errorf("accepts %t: %s", accepts, text(s.attempt()))
		}
	}
}

func TestAcceptingNaNBringsBackTheNewestCheckpoint(t *testing.T) {
	for _, c := range []struct {
		accepts    bool
		savedSince []uint64
		want       uint64
	}{{true, nil, 30}, {false, nil, 10}, {true, []uint64{20}, 20}} {
		s := startScript(t, level.Max)
		s.saveWeights(finiteWeights, 10)
		s.saveWeights(nanWeights, 30)
		s.failAndBegin()
		s.saveWeights(finiteWeights, c.savedSince...)
		s.restartAcceptingNaN(c.accepts)
		if s.failAndBegin(); s.attempt().Resume.GetStep() != c.want {
			t.Errorf("%+v: %s", c, text(s.attempt()))
		}
	}
}

func TestNaNWeightsOfOtherJobsOnlyWarn(t *testing.T) {
	for _, change := range []func(*apiv1.JobSpec){
		func(spec *apiv1.JobSpec) { spec.Recovery = nil },
		func(spec *apiv1.JobSpec) { spec.Checkpoint.AcceptNan = true },
	} {
		s := startScript(t, level.Max, change)
		s.saveWeights(nanWeights, 10)
		if a := s.exitScript(0); a.FinalState != jobCompleted || !strings.Contains(warningsOf(a), "NaN") {
			t.Error(text(a))
		}
		s.expectSteps("", (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestNaNWeightsOfAnEarlierAttemptDoNotFailThisOne(t *testing.T) {
	s := startScript(t, level.Max)
	s.saveWeights(finiteWeights, 10)
	unreported := s.sampled(nanWeights, 20)
	s.failAndBegin()
	if s.tell(&logv1.CheckpointSeen{Checkpoint: unreported}); s.attempt().State != attemptRunning {
		t.Error(text(s.attempt()))
	}
	s.expectSteps("20", (*apiv1.Checkpoint).GetSkipped)
}

func TestADivergenceThatRepeatsEndsInAHold(t *testing.T) {
	for name, play := range map[string]func(*scriptRun){
		"it resumes": func(s *scriptRun) {
			for step := s.attempt().Resume.GetStep() + 10; step < 30; step += 10 {
				s.saveWeights(finiteWeights, step)
			}
			s.saveWeights(nanWeights, 30)
		},
		"it starts over": func(s *scriptRun) {
			s.saveWeights(finiteWeights, 10, 20)
			s.saveWeights(nanWeights, 30)
		},
		"it requeues itself": func(s *scriptRun) {
			saved := s.sampled(nanWeights, 30)
			requeue := &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}
			s.must(alice, &logv1.UpdateJobs{Request: requeue})
			s.tell(&logv1.CheckpointSeen{Checkpoint: saved})
		},
		"it loads its last save and has nothing left to do": func(s *scriptRun) {
			if s.fence.Attempt == 1 {
				s.saveWeights(nanWeights, 30)
			}
		},
	} {
		s := startScript(t, level.Max)
		s.saveWeights(finiteWeights, 10)
		for {
			play(s)
			if a := s.exitScript(0); a.FinalState == jobCompleted || a.Number > 6 {
				t.Fatalf("%s: %s", name, text(a))
			}
			if strings.Contains(s.status(s.job).Intervention.GetMessage(), "NaN") && s.status(s.job).Held != 0 {
				break
			}
			s.begin()
		}
		s.expectSteps("30", (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestFiniteWeightsOutweighANaNLossOnlyInTheLastCheckpointLeft(t *testing.T) {
	for goodStep, skipped := range map[uint64]string{20: "20 30", 10: "20 30", 0: "10 20 30"} {
		s := startScript(t, level.Max)
		s.saveWeights(finiteWeights, 10, 20, 30)
		s.tell(&apiv1.BadOutput{GoodStep: goodStep})
		s.exitScript(1)
		s.expectSteps(skipped, (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestAFiniteLossShowsOnlyEarlierStepsToBeSound(t *testing.T) {
	s := startScript(t, level.Max)
	s.save("/out", 10)
	scannedLate := s.sampled(0, 20)
	s.save("/out", 30)
	loss := &apiv1.FiniteLoss{Step: 30, Time: s.stamp()}
	s.tell(&logv1.Progressed{Step: 30, FiniteLoss: loss})
	s.tell(&logv1.CheckpointSeen{Checkpoint: scannedLate})
	s.save("/out", 2, 40) // The first of these counts epochs.
	s.tell(&logv1.Progressed{Step: 300, LossMicros: new(int64(2e6)), FiniteLoss: loss})
	s.expectSteps("10 20", checkpoint.IsSound)

	s.save("/out/next", 5)
	s.tell(&logv1.Progressed{FiniteLoss: &apiv1.FiniteLoss{Step: 50, Time: s.stamp()}})
	s.expectSteps("10 20 2 5", checkpoint.IsSound)
}

func TestAFullLedgerRemembersItsNewestSoundCheckpoint(t *testing.T) {
	s := startScript(t, level.Max)
	s.saveWeights(finiteWeights, 10, 20)
	for i := range uint64(recovery.MaxEntries) {
		s.save("/out", 30+i)
	}
	s.expectSteps("20", checkpoint.IsSound)
}
