package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const firstStage, secondStage = "t.py --name pre", "t.py --name sft --base pre"

func (s *scriptRun) listSkipped() (paths []string) {
	for _, c := range s.m.s.Ledger(s.job) {
		if c.Skipped {
			paths = append(paths, strings.TrimPrefix(c.Path, "/out/"))
		}
	}
	return paths
}

// beginAfterMoves starts an attempt whose node has set the skipped saves aside.
func (s *scriptRun) beginAfterMoves() {
	s.ms += 100_000
	number, p := s.status(s.job).Attempt+1, s.placement(0xff, 0, 1)
	s.must(member, &logv1.Place{JobId: s.job, Attempt: number, PlacementNumber: 1, Placement: p, Partition: "main"})
	s.fence = s.m.s.Attempt(s.job, number).Fence
	for _, c := range s.m.s.Ledger(s.job) {
		if c.Skipped {
			moved := &apiv1.Checkpoint{Path: c.Path, ManifestHash: c.ManifestHash, AsidePath: "/out/.aside" + c.Path}
			s.tell(&logv1.CheckpointSeen{Moved: true, Checkpoint: moved})
		}
	}
	s.must(member, &logv1.StartAttempt{JobId: s.job, Fence: s.fence, Prepared: prepared(p)})
}

// obeyThen has the first stage save and exit at a notice, or finish just then, and a second stage reach its total.
func obeyThen(last uint64, sight apiv1.NoticeSight, usesSrun bool) func(*scriptRun) {
	return func(s *scriptRun) {
		run := func(line string, train func()) {
			if usesSrun {
				defer s.exit(s.srun(line), 0)
			}
			train()
		}
		run(firstStage, func() { s.save("/out/pre", 10); s.drainWithin(600); s.save("/out/pre", last) })
		run(secondStage, func() { s.save("/out/sft", 5, 10) })
		s.endAt(10, 10)
		s.exitHaving(sight)
	}
}

func TestAStageThatBeganAfterAnUnfinishedTrainingBeginsAnew(t *testing.T) {
	crashThen := func(first string, code uint32, later ...string) func(*scriptRun) {
		return func(s *scriptRun) {
			s.train(first, 1, "/out/pre", 10, 20)
			for i, line := range later {
				s.train(line, 0, []string{"/out/sft", "/out/third"}[i], 5, 10)
			}
			s.exitScript(code)
		}
	}
	stale := []string{"sft/step-5", "sft/step-10"}
	for name, c := range map[string]struct {
		play    func(*scriptRun)
		outcome string
		skipped []string
	}{
		"after a crash":                {crashThen(firstStage, 0, secondStage), "PENDING", stale},
		"the script fails in the end":  {crashThen(firstStage, 1, secondStage), "PENDING", stale},
		"after a notice":               {obeyThen(16, seen, true), "PENDING", stale},
		"after a notice, without srun": {obeyThen(16, seen, false), "PENDING", stale},
		"after a notice in containers": {obeyThen(16, unknownSight, true), "PENDING", stale},
		"the notice was not looked at": {obeyThen(16, unseen, false), "COMPLETED", nil},
		"a regular end in a container": {obeyThen(20, unknownSight, true), "COMPLETED", nil},
		"trials of a sweep":            {crashThen("t.py --name low", 0, "t.py --name mid", "t.py --name high"), "PENDING", nil},
		"after a notice, without a last save": {func(s *scriptRun) {
			first := s.srun(firstStage)
			s.save("/out/pre", 10)
			s.drainWithin(600)
			s.exit(first, 0)
			second := s.train(secondStage, 0, "/out/sft", 5, 10)
			s.tell(&apiv1.TrainingEnd{Step: 10, TotalSteps: 10, LoggedStep: 10, StepId: second.Id})
			s.exitHaving(seen)
		}, "PENDING", stale},
		"a copy": {func(s *scriptRun) {
			s.train(firstStage, 1, "/out/pre", 10, 20)
			s.train("cp -r pre backup", 0, "/out/backup", 10, 20)
			s.exitScript(0)
		}, "PENDING", nil},
		"the stage had begun on a finished model": {func(s *scriptRun) {
			s.train(firstStage, 0, "/out/pre", 10, 20)
			s.train(secondStage, 1, "/out/sft", 5)
			s.failAndBegin()
			s.exit(s.srun(firstStage), 1)
			s.train(secondStage, 0, "/out/sft", 10)
			s.exitScript(1)
		}, "PENDING", nil},
		"the notice comes in the second stage": {func(s *scriptRun) {
			s.train(firstStage, 0, "/out/pre", 10, 16)
			s.drainWithin(600)
			s.train(secondStage, 0, "/out/sft", 3)
			s.exitHaving(seen)
		}, "PENDING", nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, level.FinishedRuns)
			if c.play(s); s.outcome() != c.outcome || !slices.Equal(s.listSkipped(), c.skipped) {
				t.Errorf("the job is %s and skips %v, want %s and %v", s.outcome(), s.listSkipped(), c.outcome, c.skipped)
			}
		})
	}
}

func TestAJobIsHeldIfItsProgramMayFindAStaleStage(t *testing.T) {
	crashThen := func(begin func(*scriptRun), saves ...uint64) func(*scriptRun) {
		return func(s *scriptRun) {
			s.train(firstStage, 1, "/out/pre", 10, 20)
			s.train(secondStage, 0, "/out/sft", saves...)
			s.exitScript(0)
			begin(s)
		}
	}
	expectOutcomes(t, map[string]scriptCase{
		"its saves are set aside":     {crashThen((*scriptRun).beginAfterMoves, 5, 10), "RUNNING"},
		"they could not be moved":     {crashThen(func(s *scriptRun) { s.begin() }, 5, 10), "HELD"},
		"it may have uploaded others": {crashThen((*scriptRun).beginAfterMoves, 10), "HELD"},
	})
}

func TestAFinishedStageIsNotRolledBackForATornSaveOfTheNext(t *testing.T) {
	for saves, goesBack := range map[string]bool{"!sft/step-5": false, "!sft/step-5:NONE": true, "other/step-5 !other/step-10:NONE": true} {
		s := startScript(t, level.Max)
		s.startNeighbor(alice)
		s.scanWithEvidence("pre/step-10:SEEN pre/step-20:SEEN " + saves)
		s.failAndBegin()
		hasGoneBack := false
		s.repeat(func(s *scriptRun, _ bool) {
			e := s.raised("EXCEPTION")
			e.EndsOutput = true
			s.endScript(&logv1.StepEnded{FirstError: e}, 1)
			hasGoneBack = hasGoneBack || len(s.listSkipped()) > 0
		})
		if hasGoneBack != goesBack {
			t.Errorf("beside %s the job goes back: %v", saves, hasGoneBack)
		}
	}
}

func TestARunDoesNotCompleteWithoutAStageWhoseSavesWereRejected(t *testing.T) {
	divergeThen := func(lines ...string) func(*scriptRun) {
		return func(s *scriptRun) {
			s.srun(firstStage)
			s.save("/out/pre", 30, 40)
			s.divergeAfter(35)
			s.exitScript(137)
			s.beginAfterMoves()
			for i, line := range lines {
				s.train(line, 0, fmt.Sprint("/out/later", i), 40)
			}
			s.exitScript(0)
		}
	}
	expectOutcomes(t, map[string]scriptCase{
		"the script skips it":              {divergeThen(secondStage), "HELD"},
		"it is repeated":                   {divergeThen(firstStage, secondStage), "COMPLETED"},
		"it is repeated with more options": {divergeThen(firstStage+" --resume latest", secondStage), "COMPLETED"},
		"its NaN shows only in the next stage": {func(s *scriptRun) {
			first := s.srun(firstStage)
			s.saveWeights(finiteWeights, 20)
			nan := s.sampled(nanWeights, 30)
			s.exit(first, 0)
			s.srun(secondStage)
			s.tell(&logv1.CheckpointSeen{Checkpoint: nan})
			s.exitScript(137)
			s.beginAfterMoves()
			s.train(secondStage, 0, "/out/sft", 25)
			s.exitScript(0)
		}, "HELD"},
		"it had begun on an unfinished one": {func(s *scriptRun) {
			s.train(firstStage, 1, "/out/pre", 10, 20)
			s.train(secondStage, 0, "/out/sft", 5, 10)
			s.exitScript(0)
			s.beginAfterMoves()
			s.train(firstStage, 0, "/out/pre", 30)
			s.exitScript(0)
		}, "HELD"},
		"a person accepts that": {func(s *scriptRun) {
			divergeThen(secondStage)(s)
			s.releaseAndBegin()
			s.exitScript(0)
		}, "COMPLETED"},
	})
}

func TestWithoutSrunOnlyALogThatBeginsAnewShowsASkippedStage(t *testing.T) {
	for firstStep, want := range map[uint64]string{1: "HELD", 31: "COMPLETED"} {
		s := startText(t, "#!/bin/bash\n[ -f done ] || python t.py --out pre\ntouch done\npython t.py --out sft\n")
		s.save("/out/pre", 30, 40)
		s.divergeAfter(35)
		s.exitScript(137)
		s.beginAfterMoves()
		s.logSteps(firstStep, firstStep+1)
		s.save("/out/later", 40)
		if s.exitScript(0); s.outcome() != want {
			t.Errorf("from step %d the job is %s, want %s", firstStep, s.outcome(), want)
		}
	}
}
