package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func (s *scriptRun) overwrite(step uint64) {
	s.saveAs("/out/ckpt.pt", step, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE)
}

func TestAJobThatHasLostItsCheckpointIsHeldUntilItsRelease(t *testing.T) {
	for reason, play := range map[string]func(*scriptRun){
		"damaged or deleted": func(s *scriptRun) {
			s.save("/out", 10)
			s.failAndBegin("/out/step-10")
		},
		"incomplete": func(s *scriptRun) {
			s.overwrite(10)
			s.saveAs("/out/ckpt.pt", 0, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL)
			s.failAndBegin()
		},
		"none is left": func(s *scriptRun) {
			s.saveAs("/out/step-10", 10, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL)
			s.tell(&logv1.CheckpointSeen{Checkpoint: &apiv1.Checkpoint{Path: "/out/step-10", Pruned: true}})
			s.saveAs("/out/step-50", 50, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL)
			s.failAndBegin()
		},
		"to resume from step 10": func(s *scriptRun) {
			s.save("/out", 10, 20, 30)
			s.mustRestart(s.job, &apiv1.RestartRequest{FromStep: new(uint64(20))})
			s.failAndBegin("/out/step-20")
		},
		"which it continues": func(s *scriptRun) {
			s.exitScript(0)
			*s = *s.submitScript(func(spec *apiv1.JobSpec) { spec.Recovery, spec.Checkpoint.FromJobId = nil, s.job })
		},
	} {
		s := startScript(t, level.Max, func(spec *apiv1.JobSpec) { spec.Checkpoint.ResumeArgs = []string{"{path}"} })
		play(s)
		s.tell(&logv1.AttemptReaped{})
		status := s.status(s.job)
		if status.Reason != apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY || !strings.Contains(status.Intervention.GetMessage(), reason) {
			t.Fatalf("the job is not held with %q: %v", reason, status)
		}
		release := &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Hold{}}
		s.must(alice, &logv1.UpdateJobs{Request: release})
		if s.begin(); s.attempt().State != attemptRunning {
			t.Fatalf("%s: the released job does not run: %v", reason, s.status(s.job))
		}
	}
}

func TestBelowLevel13ALostLocalCheckpointHoldsAJobOnlyIfASharedOneIsLostToo(t *testing.T) {
	for _, sharedSteps := range [][]uint64{nil, {10}} {
		s := startScript(t, level.OwnSaves-1, func(spec *apiv1.JobSpec) { spec.Checkpoint.LocalDirMb = 100 })
		s.save("/out", sharedSteps...)
		s.tell(&apiv1.ResumePoint{Attempt: 1, Step: 15, SaveTime: s.stamp()})
		if s.attempt().LocalCheckpoint == nil {
			t.Fatal("the local checkpoint was not recorded")
		}
		s.failAndBegin("/out/step-10")
		if isHeld := s.attempt().LackedCheckpoint; isHeld != (sharedSteps != nil) {
			t.Errorf("with the shared steps %v: %v", sharedSteps, s.status(s.job))
		}
	}
}

func TestAJobThatHasLostNothingIsNotHeld(t *testing.T) {
	for name, play := range map[string]func(*scriptRun){
		"it never saved": func(*scriptRun) {},
		"its first save is torn": func(s *scriptRun) {
			s.saveAs("/out/step-10", 10, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL)
		},
		"an older one is left": func(s *scriptRun) { s.save("/out", 10, 20) },
		"its layout is unknown": func(s *scriptRun) {
			s.saveAs("/out/step-10", 10, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN)
		},
	} {
		s := startScript(t, level.Max)
		play(s)
		if s.failAndBegin("/out/step-20"); s.attempt().State != attemptRunning {
			t.Errorf("%s: %v", name, s.status(s.job))
		}
	}
}

func TestTheFirstStepAfterARestartIsComparedWithTheNamedOne(t *testing.T) {
	for i, c := range []struct {
		play func(*scriptRun)
		want string
	}{
		{func(s *scriptRun) { s.logSteps(21, 22) }, ""},
		{func(s *scriptRun) { s.logSteps(19, 20) }, ""},
		{func(s *scriptRun) { s.logSteps(100, 200) }, ""},
		{func(s *scriptRun) { s.save("/out", 30) }, ""},
		{func(s *scriptRun) { s.save("/out/other", 10) }, ""},
		{func(s *scriptRun) { s.logSteps(1) }, "did not resume from step 20: it then reported step 1"},
		{func(s *scriptRun) { s.save("/out", 10) }, "did not resume from step 20: it then saved step 10"},
		{func(s *scriptRun) { s.logSteps(42, 44) }, "from a later one: its first step was 42"},
	} {
		s := startScript(t, level.Max)
		s.save("/out", 10, 20, 40)
		s.failAndBegin("/out/step-40")
		c.play(s)
		if got := warningsOf(s.attempt()); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("case %d: the warning is %q, want %q", i, got, c.want)
		}
	}
}

func TestARollbackLeavesAnEarlierTrainingAlone(t *testing.T) {
	s := startScript(t, level.Max)
	s.save("/out/pre", 50, 60)
	s.save("/out/sft", 10, 20)
	s.mustRestart(s.job, &apiv1.RestartRequest{FromStep: new(uint64(10))})
	s.failAndBegin()
	for _, c := range s.m.s.Ledger(s.job) {
		if c.Abandoned != (c.Step == 20) {
			t.Errorf("%s: abandoned is %v", c.Path, c.Abandoned)
		}
	}
}

func TestATrainingRunsOnWhenTheLevelIsRaisedAndResumesFromItsEarlierSave(t *testing.T) {
	for from := uint32(level.VerifiedResumes - 1); from < MaxLevel; from++ {
		s := startScript(t, from)
		s.save("/out", 100)
		s.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "c1", SupportedLevel: MaxLevel}})
		s.must(root, &logv1.RaiseLevel{Level: MaxLevel})
		s.logSteps(101, 102)
		if a := s.attempt(); a.EndTime != nil {
			t.Fatalf("from level %d, the attempt has ended: %s", from, text(a))
		}
		s.failAndBegin()
		if a := s.attempt(); a.Number != 2 || a.Resume.GetStep() != 100 {
			t.Errorf("from level %d, after a crash: %s", from, text(a))
		}
	}
}

func TestASaveWithoutAStepDoesNotHideAStartFromTheBeginning(t *testing.T) {
	for _, c := range []struct {
		steps    []uint64
		warnings int
	}{{[]uint64{0, 1, 2}, 1}, {[]uint64{0, 12}, 0}, {[]uint64{0, 12, 1}, 0}} {
		s := startScript(t, level.Max)
		s.save("/out", 11)
		s.failAndBegin()
		s.save("/out", c.steps...)
		if got := warningsOf(s.attempt()); strings.Count(got, "did not resume from step 11") != c.warnings {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestSavesWithoutAStepAreNotCalledNoProgress(t *testing.T) {
	for step, want := range map[uint64]string{0: "without proof of progress", 5: "without progress"} {
		s := startScript(t, level.Max)
		for range 2 {
			s.saveAs("/out/ckpt.pt", step, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE)
			s.failAndBegin()
		}
		if got := s.m.s.Attempt(s.job, 2).Diagnosis.ActionMessage; !strings.Contains(got, want) {
			t.Errorf("step %d: %s", step, got)
		}
	}
}

func TestALongRunWithUnverifiedSavesIsProgress(t *testing.T) {
	const hourMs = 3_600_000
	for name, c := range map[string]struct {
		level                 uint32
		runMs                 int64
		savesOnce, hasExports bool
		want                  string
	}{
		"it saves in a long run":     {level: level.Max, runMs: hourMs, want: "it has made progress"},
		"it saves in a short run":    {level: level.Max, want: "its saves cannot be verified"},
		"it has stopped saving":      {level: level.Max, runMs: hourMs, savesOnce: true, want: "without progress"},
		"the files are only exports": {level: level.Max, runMs: hourMs, hasExports: true, want: "without progress"},
		"at the level before":        {level: level.VerifiedResumes - 1, runMs: hourMs, want: "without progress"},
	} {
		s := startScript(t, c.level)
		if c.hasExports {
			s.save("/out", 10)
		}
		for attempt := range 2 {
			s.ms += c.runMs
			if attempt == 0 || !c.savesOnce {
				s.saveAs("/out/snapshot.pt", 0, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN)
			}
			s.failAndBegin()
		}
		if got := s.m.s.Attempt(s.job, 2).Diagnosis.ActionMessage; !strings.Contains(got, c.want) {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestASuccessorWithoutSavesIsHeldOnlyIfItStartsOver(t *testing.T) {
	for name, c := range map[string]struct {
		ranMs     int64
		hasLogged bool
		first     uint64
		reason    string
	}{
		"it finds a save elsewhere":      {3600_000, true, 11, ""},
		"it starts over":                 {3600_000, true, 1, "started over"},
		"its start would not show":       {3600_000, false, 0, "has left no checkpoint"},
		"the earlier job had just begun": {5_000, true, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			earlier := startText(t, "python pre.py; python sft.py")
			if c.hasLogged {
				earlier.logSteps(1, 2)
			}
			earlier.ms += c.ranMs
			earlier.exitScript(0)
			s := earlier.submitScript(func(spec *apiv1.JobSpec) { spec.Checkpoint.FromJobId = earlier.job })
			if c.hasLogged {
				s.expectHold("")
				s.logSteps(c.first, c.first+1)
			}
			s.expectHold(c.reason)
		})
	}
}

func TestSavesThatCountSamplesAreNotComparedWithLoggedSteps(t *testing.T) {
	for _, c := range []struct {
		saved, first uint64
		isWarned     bool
	}{{81920, 21, false}, {81920, 1, true}, {20, 11, true}, {20, 21, false}} {
		s := startScript(t, level.Max)
		s.logSteps(1, 2)
		s.ms += 60_000
		s.tell(&logv1.Progressed{Step: 23, HasTrained: true})
		s.save("/out", c.saved)
		s.failAndBegin()
		s.logSteps(c.first, c.first+1)
		if warnings := warningsOf(s.attempt()); strings.Contains(warnings, "did not resume") != c.isWarned {
			t.Errorf("with save %d and first step %d, the warnings are %q", c.saved, c.first, warnings)
		}
	}
}

func TestASuccessorMayGoOnFromTheSaveThatItsPredecessorHasLoaded(t *testing.T) {
	for first, reason := range map[uint64]string{21: "", 1: "started over"} {
		earlier := startScript(t, level.Max)
		earlier.tell(&logv1.TaskReport_UnusedCheckpointStep{UnusedCheckpointStep: 20})
		earlier.logSteps(21, 22)
		earlier.ms += 3600_000
		earlier.exitScript(0)
		s := earlier.submitScript(func(spec *apiv1.JobSpec) { spec.Checkpoint.FromJobId = earlier.job })
		s.logSteps(first, first+1)
		s.expectHold(reason)
	}
}
