package fsm

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const sweepText = "for lr in 1 2; do srun train --lr $lr; done"

func asFinite(c *apiv1.Checkpoint) { c.Weights = apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE }

// startText is startScript for an --auto-resume job with a script of its own.
func startText(t *testing.T, text string, changes ...func(*apiv1.JobSpec)) *scriptRun {
	s := startScript(t, level.Max)
	s.exitScript(0)
	spec := batchSpec()
	spec.ScriptBlob, spec.Recovery = hashOf([]byte(text)), &apiv1.RecoveryPolicy{AutoResume: new(true)}
	spec.Checkpoint = &apiv1.CheckpointOptions{Directories: []string{"/out"}}
	for _, change := range changes {
		change(spec)
	}
	s.job = s.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(text)}}).Submitted[0].JobId
	s.begin()
	return s
}

func (s *scriptRun) releaseAndBegin() {
	s.tell(&logv1.AttemptReaped{})
	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Hold{}}})
	s.begin()
}

// expectHold expects a running job if the reason is empty.
func (s *scriptRun) expectHold(reason string) {
	s.t.Helper()
	if reason == "" {
		if s.hasEnded() {
			s.t.Fatalf("the job does not run: %s", text(s.status(s.job)))
		}
		return
	}
	s.tell(&logv1.AttemptReaped{})
	if status := s.status(s.job); !s.isHeld() || !strings.Contains(status.Intervention.GetMessage(), reason) {
		s.t.Fatalf("the job is not held with %q: %s", reason, text(status))
	}
}

func TestAJobDoesNotRestartIntoAFoundSaveWithNaN(t *testing.T) {
	for _, script := range []string{
		"srun train", "srun pre; srun sft", "for i in 1 2; do echo $i; done; srun train", "for try in 1 2; do srun train && break; done",
	} {
		s := startText(t, script, declareNothing)
		s.srun("train")
		s.findSave(10, asFinite)
		if s.findSave(20, asDiverged); !s.isKilled() {
			t.Fatalf("%s: the program trains on, and may delete its sound save", script)
		}
		s.failAndBegin()
		if s.expectHold("--checkpoint-dir='/w/my 5%%' (to set it aside and resume from step 10)"); s.attempt().StartTime != nil {
			t.Fatalf("%s: the program has started", script)
		}
		s.mustRestart(s.job, &apiv1.RestartRequest{Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/w/my 5%%"}}})
		if s.begin(); s.hasEnded() || s.attempt().Resume.GetStep() != 10 {
			t.Errorf("%s: the command has not helped: %s", script, text(s.attempt()))
		}
	}
}

func TestAJobDoesNotRestartIntoAnUnsampledFoundSaveThatFollowsANaNLoss(t *testing.T) {
	for hold, weights := range map[string]func(*apiv1.Checkpoint){"after a divergence": func(*apiv1.Checkpoint) {}, "": asFinite} {
		s := startScript(t, level.Max, declareNothing)
		s.findSave(10)
		s.findSave(20, weights)
		s.divergeAfter(15)
		s.failAndBegin()
		s.expectHold(hold)
	}
}

func TestASweepGoesOnWithoutTheTrialThatLoadsAFoundNaN(t *testing.T) {
	t.Run("alone", func(t *testing.T) { dropTrialWithFoundNaN(t, false, "--checkpoint-dir") })
	t.Run("after another trial", func(t *testing.T) { dropTrialWithFoundNaN(t, true, "") })
}

func dropTrialWithFoundNaN(t *testing.T, hasOtherTrial bool, hold string) {
	s := startText(t, sweepText, declareNothing)
	if hasOtherTrial {
		other := s.srun("train --lr 2")
		s.logSteps(1, 2)
		s.exit(other, 0)
	}
	first := s.srun("train --lr 1")
	s.findSave(10, asFinite)
	s.findSave(20, asDiverged)
	s.exit(first, 1)
	s.failAndBegin()
	trial := s.srun("train --lr 1")
	s.logSteps(21, 22)
	if s.expectHold(""); s.m.s.Step(s.job, 2, trial.Id).Divergence == nil {
		t.Fatal("the trial trains on with NaN")
	}
	if answer := s.protection().Checks[1]; answer.Answer != apiv1.ProtectionCheck_ANSWER_NO {
		t.Errorf("the resume is %s", text(answer))
	}
	s.exit(trial, 1)
	s.failAndBegin()
	s.expectHold(hold)
}

func TestADivergenceSparesTheTrainingBeforeItAlsoWithoutSrun(t *testing.T) {
	for _, isInSecond := range []bool{true, false} {
		s := startScript(t, level.Max)
		s.save("/out/a", 10)
		good := s.stamp()
		s.save("/out/a", 40)
		s.save("/out/b", 10)
		want := "40" // The first training has diverged, and the second has begun before the report.
		if isInSecond {
			good, want = s.stamp(), ""
		}
		s.tell(&apiv1.BadOutput{GoodStep: 24, GoodTime: good, Message: "NaN"})
		s.exitScript(1)
		s.expectSteps(want, (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestFiniteWeightsSpareAnEarlierTrainingIfTheLogHasNoGoodLoss(t *testing.T) {
	for want, sample := range map[string]func(*apiv1.Checkpoint){"10": asFinite, "30 40 10": func(*apiv1.Checkpoint) {}} {
		s := startScript(t, level.Max)
		s.findDeclared("/out/a/step-30", 30, sample)
		s.findDeclared("/out/a/step-40", 40, sample)
		s.save("/out/b", 10)
		s.tell(&apiv1.BadOutput{Message: "NaN"})
		s.exitScript(1)
		s.expectSteps(want, (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestAProgramThatLoadsATornFoundSaveIsHeld(t *testing.T) {
	s := startScript(t, level.Max, declareNothing)
	s.findSave(10, asFinite)
	s.findSave(20, asTorn)
	s.failAndBegin()
	s.logSteps(21, 22)
	s.failAndBegin()
	s.expectHold("the newest save is incomplete")
}

func TestASaveBeyondARejectedOneConfirmsNoResume(t *testing.T) {
	for next, want := range map[uint64]apiv1.ProtectionCheck_Answer{
		15: apiv1.ProtectionCheck_ANSWER_YES, 30: apiv1.ProtectionCheck_ANSWER_NOT_YET_SEEN,
	} {
		s := startScript(t, level.Max, declareNothing)
		s.findSave(10, asFinite)
		s.findSave(20, asDiverged)
		s.failAndBegin()
		s.releaseAndBegin()
		if s.findSave(next); s.protection().Checks[1].Answer != want {
			t.Errorf("after step %d: %s", next, text(s.protection().Checks[1]))
		}
	}
}

func TestAContinuedRunDoesNotStartFromADivergedSave(t *testing.T) {
	plain := func(spec *apiv1.JobSpec) { spec.Recovery = nil }
	warns := &apiv1.Policy{Rules: []*apiv1.FindingRule{{Finding: policy.NaNWeights, Response: policy.Warn}}}
	for name, c := range map[string]struct {
		level  uint32
		change func(*apiv1.JobSpec)
		step   uint64
		hold   string
	}{
		"protected":           {level.Max, func(*apiv1.JobSpec) {}, 20, ""},
		"plain":               {level.Max, plain, 20, ""},
		"without a directory": {level.Max, func(spec *apiv1.JobSpec) { spec.Checkpoint.Directories = nil }, 0, "which it continues, has diverged"},
		"it accepts NaN":      {level.Max, func(spec *apiv1.JobSpec) { spec.Checkpoint.AcceptNan = true }, 30, ""},
		"its policy warns":    {level.Max, func(spec *apiv1.JobSpec) { spec.Recovery.Policy = warns }, 30, ""},
		"at the level before": {level.SoundResumes - 1, func(*apiv1.JobSpec) {}, 30, ""},
	} {
		t.Run(name, func(t *testing.T) {
			first := startScript(t, c.level, plain)
			for step := uint64(10); step <= 30; step += 10 {
				first.findSave(step, func(save *apiv1.Checkpoint) {
					save.Path, save.FoundDirectory = strings.Replace(save.Path, save.FoundDirectory, "/out", 1), ""
					save.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_DCP
					if step == 30 {
						asDiverged(save)
					}
				})
			}
			first.exitScript(0)
			s := first.submitScript(func(spec *apiv1.JobSpec) { spec.Checkpoint.FromJobId = first.job }, c.change)
			if s.expectHold(c.hold); s.attempt().Resume.GetStep() != c.step {
				t.Errorf("it resumes from %s", text(s.attempt().Resume))
			}
			for _, save := range s.m.s.Ledger(s.job) {
				if save.Shared == save.Skipped {
					t.Errorf("exactly the rejected save may be moved: %s", text(save))
				}
			}
		})
	}
}

func TestARestartThatPrintsOnlyNaNIsHeldWithoutAGlobalStep(t *testing.T) {
	sound, silent := &logv1.Progressed{HasTrained: true, LossMicros: new(int64(2e6))}, &logv1.Progressed{Step: 1, HasTrained: true}
	for name, c := range map[string]struct {
		level         uint32
		before, after *logv1.Progressed
		hold          string
	}{
		"only NaN":                {level.Max, sound, silent, "only NaN"},
		"a finite loss":           {level.Max, sound, sound, ""},
		"every start shows a NaN": {level.Max, silent, silent, ""},
		"at the level before":     {level.SoundResumes - 1, sound, silent, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, c.level)
			s.tell(c.before)
			s.divergeAfter(0)
			s.failAndBegin()
			s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
			s.tell(c.after)
			s.expectHold(c.hold)
		})
	}
}

func printOnlyNaN(s *scriptRun, from uint64) {
	s.logSteps(from, from+1)
	s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
}

func TestASecondSubmissionDoesNotCompleteFromAnOlderSaveWithNaN(t *testing.T) {
	heal := func(s *scriptRun) { s.tell(&logv1.Progressed{Step: 39, HasTrained: true, LossMicros: new(int64(2e6))}) }
	saveAndGoOn := func(weights func(*apiv1.Checkpoint)) func(*scriptRun) {
		return func(s *scriptRun) {
			s.findDeclared("/out/step-40", 40, weights)
			s.tell(&logv1.Progressed{Step: 41, HasTrained: true})
		}
	}
	for name, c := range map[string]struct {
		script string
		first  uint64
		then   func(*scriptRun)
		isHeld bool
	}{
		"it exits with 0":        {"train", 31, func(*scriptRun) {}, true},
		"it saves":               {"train", 31, saveAndGoOn(func(*apiv1.Checkpoint) {}), true},
		"its weights are finite": {"train", 31, saveAndGoOn(asFinite), false},
		"a first loss comes":     {"train", 31, heal, false},
		"it has begun anew":      {"train", 1, func(*scriptRun) {}, false},
		"it is one trial":        {sweepText, 31, func(*scriptRun) {}, false},
		"it is a later stage":    {"python pre.py; python sft.py", 21, func(*scriptRun) {}, true},
		"that stage begins anew": {"python pre.py; python sft.py", 1, func(*scriptRun) {}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := startText(t, c.script)
			s.tell(&logv1.TaskReport_UnusedCheckpointStep{UnusedCheckpointStep: 30})
			printOnlyNaN(s, c.first)
			s.expectHold("")
			c.then(s)
			if s.isKilled() != (name == "it saves") {
				t.Errorf("the attempt is %s", text(s.attempt()))
			}
			if s.exitScript(0); s.isHeld() != c.isHeld || !c.isHeld && s.status(s.job).State != jobCompleted {
				t.Errorf("the job is %s", text(s.status(s.job)))
			}
		})
	}
}

func TestASaveFromWhichAProgramPrintsOnlyNaNIsRejected(t *testing.T) {
	saveAndCrash := func(loss *int64) func(*testing.T) *scriptRun {
		return func(t *testing.T) *scriptRun {
			s := startScript(t, level.Max)
			s.tell(&logv1.Progressed{Step: 1, HasTrained: true, LossMicros: loss})
			s.save("/out", 20, 30)
			s.failAndBegin()
			return s
		}
	}
	divergeAtSave := func(t *testing.T) *scriptRun {
		s := startText(t, "train pre; train sft")
		s.tell(&logv1.Progressed{Step: 1, HasTrained: true, LossMicros: new(int64(2e6))})
		s.save("/out", 61440) // It counts samples.
		s.divergeAfter(29)
		s.failAndBegin()
		return s
	}
	continueRun := func(rules ...*apiv1.FindingRule) func(*testing.T) *scriptRun {
		return func(t *testing.T) *scriptRun {
			first := startScript(t, level.Max, func(spec *apiv1.JobSpec) { spec.Recovery = nil })
			first.save("/out", 20, 30)
			first.exitScript(0)
			return first.submitScript(func(spec *apiv1.JobSpec) {
				spec.Checkpoint.FromJobId, spec.Recovery.Policy = first.job, &apiv1.Policy{Rules: rules}
			})
		}
	}
	for name, c := range map[string]struct {
		start    func(*testing.T) *scriptRun
		rejected string
	}{
		"its own save":             {saveAndCrash(new(int64(2e6))), "30"},
		"one that was spared":      {divergeAtSave, "61440"},
		"an earlier job's":         {continueRun(), "30"},
		"its policy only warns":    {continueRun(&apiv1.FindingRule{Finding: policy.NaNLoss, Response: policy.Warn}), ""},
		"it never printed a value": {saveAndCrash(nil), ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := c.start(t)
			printOnlyNaN(s, 31)
			s.exitScript(0)
			s.expectSteps(c.rejected, (*apiv1.Checkpoint).GetSkipped)
			if status := s.status(s.job); s.isHeld() || (status.State == jobCompleted) != (c.rejected == "") {
				t.Errorf("the job is %s", text(status))
			}
		})
	}
}

func TestTheSaveOfAFinishedTrialIsNotBlamedForTheNaNOfTheNext(t *testing.T) {
	s := startText(t, sweepText)
	s.train("python t.py low", 0, "/out/low", 40)
	s.ms += 60_000
	s.srun("python t.py mid")
	s.tell(&logv1.Progressed{Step: 1, HasTrained: true, LossMicros: new(int64(2e6))})
	s.ms += 60_000
	s.divergeAfter(24)
	s.failAndBegin()
	printOnlyNaN(s, 31)
	s.exitScript(0)
	s.expectSteps("", (*apiv1.Checkpoint).GetSkipped)
}

func TestANaNThatIsReadAfterARequeueRejectsTheLastSave(t *testing.T) {
	for name, c := range map[string]struct {
		level         uint32
		isFailureLine bool
		step          uint64
	}{
		"a NaN":               {level.Max, false, 10},
		"a failure line":      {level.Max, true, 20},
		"at the level before": {level.SoundResumes - 1, false, 20},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, c.level)
			s.save("/out", 10, 20)
			s.requeueItself()
			s.tell(&apiv1.BadOutput{GoodStep: 12, GoodTime: s.stamp(), Message: "NaN", IsFailureLine: c.isFailureLine})
			s.tell(&logv1.AttemptReaped{})
			if s.begin(); s.attempt().Resume.GetStep() != c.step {
				t.Errorf("it resumes from %s", text(s.attempt().Resume))
			}
		})
	}
}

func TestAJobWhoseSavesAreOutOfSightIsHeldOnlyIfItStartsOver(t *testing.T) {
	upload := func(s *scriptRun) {
		s.findDeclared("/out/step-20", 20, func(*apiv1.Checkpoint) {})
		s.failAndBegin("/out/step-20")
	}
	tear := func(hasBackup bool) func(*scriptRun) {
		return func(s *scriptRun) {
			s.findDeclared("/out/last.pt", 20, func(*apiv1.Checkpoint) {})
			s.findDeclared("/out/last.pt", 0, func(c *apiv1.Checkpoint) { asTorn(c); c.HasBackup = hasBackup })
			s.failAndBegin()
		}
	}
	fetch, startOver := func(s *scriptRun) { s.logSteps(21, 22) }, func(s *scriptRun) { s.logSteps(1) }
	type events = []func(*scriptRun)
	for name, c := range map[string]struct {
		script string
		events events
		hold   string
	}{
		"it fetches its save":          {"train", events{upload, fetch}, ""},
		"it starts over":               {"train", events{upload, startOver}, "it reported step 1"},
		"it starts over a start later": {"train", events{upload, func(s *scriptRun) { s.failAndBegin() }, startOver}, "it reported step 1"},
		"a person lets it start over":  {"train", events{upload, startOver, (*scriptRun).releaseAndBegin, startOver}, ""},
		"it falls back on its backup":  {"train", events{tear(true), fetch}, ""},
		"it ignores its backup":        {"train", events{tear(true), startOver}, "it reported step 1"},
		"it has no backup":             {"train", events{tear(false)}, "none is left"},
		"it loads what Muster names":   {"train $MUSTER_CHECKPOINT_PATH", events{upload}, "none is left"},
		"another trial begins":         {sweepText, events{upload, startOver, func(s *scriptRun) { s.save("/out/other", 10) }}, ""},
		"a trial starts over":          {sweepText, events{upload, startOver, func(s *scriptRun) { s.save("/out", 10) }}, "it saved step 10"},
	} {
		t.Run(name, func(t *testing.T) {
			s := startText(t, c.script)
			s.logSteps(1, 2)
			for _, happen := range c.events {
				happen(s)
			}
			if s.expectHold(c.hold); c.hold != "" && s.attempt().StartTime != nil && !s.isKilled() {
				t.Error("the program gets the chance to save")
			}
		})
	}
}

// findDeclared is a scan's report of a save in a known layout.
func (s *scriptRun) findDeclared(path string, step uint64, change func(*apiv1.Checkpoint)) {
	s.findSave(step, change, func(c *apiv1.Checkpoint) {
		c.Path, c.FoundDirectory, c.Format = path, "", apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE
	})
}

func TestAProgramThatStartsOverIsHeldOnlyIfItsSaveCannotBeCopied(t *testing.T) {
	for name, c := range map[string]struct {
		path, copyPath, hold string
	}{
		"it is copied":      {"/out/last.pt", "/out/.muster-aside-1/last", ""},
		"the copy fails":    {"/out/last.pt", "", "would overwrite"},
		"its name has a 40": {"/out/step-40", "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, level.Max)
			s.findDeclared(c.path, 40, func(*apiv1.Checkpoint) {})
			s.failAndBegin()
			s.logSteps(1, 2)
			kept := &apiv1.EarlierSave{AsidePath: c.copyPath, Step: 40}
			s.tell(&logv1.CheckpointSeen{Copied: true, Checkpoint: &apiv1.Checkpoint{Path: c.path, KeptCopy: kept}})
			if s.expectHold(c.hold); c.copyPath == "" {
				return
			}
			s.findDeclared(c.path, 20, func(*apiv1.Checkpoint) {})
			if entry := s.m.s.Ledger(s.job)[0]; entry.Step != 20 || entry.KeptCopy.GetStep() != 40 {
				t.Errorf("the ledger has forgotten the copy: %s", text(entry))
			}
		})
	}
}

func TestASaveIsNotSparedIfTheLastGoodLossWasReadBeforeIt(t *testing.T) {
	for name, c := range map[string]struct {
		level     uint32
		readStep  uint64
		isSkipped bool
	}{
		"it was read":              {level.Max, 36, true},
		"an earlier loss was read": {level.Max, 30, false},
		"at the level before":      {level.SoundResumes - 1, 36, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, c.level)
			s.save("/out", 81920) // It counts samples.
			good := timestamppb.New(s.m.s.Ledger(s.job)[0].ModifyTime.AsTime().Add(-time.Second))
			s.tell(&logv1.Progressed{Step: c.readStep, HasTrained: true, FiniteLoss: &apiv1.FiniteLoss{Step: c.readStep, Time: good}})
			s.tell(&apiv1.BadOutput{GoodStep: 36, GoodTime: good, Message: "NaN"})
			if s.exitScript(1); s.m.s.Ledger(s.job)[0].Skipped != c.isSkipped {
				t.Errorf("the save is %s", text(s.m.s.Ledger(s.job)[0]))
			}
		})
	}
}

func TestARestartWithNothingLeftToTrainDoesNotCompleteFromASparedSave(t *testing.T) {
	trainOn := func(s *scriptRun) {
		s.tell(&logv1.Progressed{Step: 40, HasTrained: true, FiniteLoss: &apiv1.FiniteLoss{Step: 40, Time: s.stamp()}})
	}
	for name, c := range map[string]struct {
		hasSrun    bool
		then       func(*scriptRun)
		isRejected bool
	}{
		"it exits at once":          {false, func(*scriptRun) {}, true},
		"it trains on":              {false, trainOn, false},
		"its srun exits at once":    {true, func(s *scriptRun) { s.train("train --lr 1", 0, "/out") }, true},
		"only another trial trains": {true, func(s *scriptRun) { s.train("train --lr 1", 0, "/out"); s.train("train --lr 2", 0, "/out/2", 10) }, true},
		"its srun saves again":      {true, func(s *scriptRun) { s.train("train --lr 1", 0, "/out", 90000) }, false},
		"its srun trains on":        {true, func(s *scriptRun) { step := s.srun("train --lr 1"); trainOn(s); s.exit(step, 0) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, level.Max)
			var step *apiv1.Step
			if c.hasSrun {
				step = s.srun("train --lr 1")
			}
			s.save("/out", 81920) // It counts samples.
			s.tell(&apiv1.BadOutput{GoodStep: 36, GoodTime: s.m.s.Ledger(s.job)[0].ModifyTime, Message: "NaN"})
			if c.hasSrun {
				s.exit(step, 1)
			}
			s.failAndBegin()
			c.then(s)
			s.exitScript(0)
			if s.m.s.Ledger(s.job)[0].Skipped != c.isRejected || (s.status(s.job).State == jobCompleted) == c.isRejected {
				t.Errorf("the job is %s, with %s", text(s.status(s.job)), text(s.m.s.Ledger(s.job)[0]))
			}
		})
	}
}

func TestASparedSaveIsRejectedBeforeTheNextTrialHidesItsNaN(t *testing.T) {
	for firstLoss, isKilled := range map[*int64]bool{new(int64(2e6)): true, nil: false} { // Some programs print NaN at every start.
		s := startText(t, sweepText)
		s.tell(&logv1.Progressed{Step: 1, HasTrained: true, LossMicros: firstLoss})
		s.tell(&logv1.Progressed{Step: 17, HasTrained: true, LossMicros: new(int64(2e6))})
		s.save("/out", 40960) // It counts samples.
		s.tell(&apiv1.BadOutput{GoodStep: 17, GoodTime: s.m.s.Ledger(s.job)[0].ModifyTime, Message: "NaN"})
		s.failAndBegin()
		if printOnlyNaN(s, 21); s.isKilled() != isKilled || s.m.s.Ledger(s.job)[0].Skipped != isKilled {
			t.Errorf("the attempt is %s", text(s.attempt()))
		}
	}
}

func TestADroppedTrialThatStillPrintsOnlyNaNIsDroppedAgainAfterAnotherHasDiverged(t *testing.T) {
	for _, hasHealed := range []bool{false, true} {
		s := startText(t, sweepText)
		first := s.srun("train --name low")
		s.divergeAfter(6)
		s.exit(first, 1)
		s.failAndBegin()
		dropped := s.srun("train --name low")
		printOnlyNaN(s, 11)
		s.exit(dropped, 1)
		other := s.srun("train --name mid")
		s.divergeAfter(24)
		s.exit(other, 1)
		s.failAndBegin()
		trial := s.srun("train --name low")
		if hasHealed {
			s.tell(&logv1.Progressed{Step: 11, HasTrained: true, LossMicros: new(int64(2e6))})
		}
		printOnlyNaN(s, 11)
		if s.expectHold(""); (s.m.s.Step(s.job, 3, trial.Id).Divergence == nil) != hasHealed {
			t.Errorf("after a finite loss: %v; the attempt is %s", hasHealed, text(s.attempt()))
		}
	}
}
