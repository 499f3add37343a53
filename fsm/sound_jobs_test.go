package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// The tests of this file hold --auto-resume to doing no harm that --requeue would not do.

func (s *scriptRun) divergeAfter(goodStep uint64) {
	s.tell(&apiv1.BadOutput{GoodStep: goodStep, GoodTime: s.stamp(), Message: "NaN"})
}

func (s *scriptRun) isKilled() bool {
	return slices.ContainsFunc(s.attempt().Signals, func(order *apiv1.SignalOrder) bool { return order.Signal == 9 && order.Full })
}

func TestOnlyAnAttemptWhoseStateIsDiscardedGetsNoChanceToSave(t *testing.T) {
	restart := func(request *apiv1.RestartRequest) func(*scriptRun) {
		return func(s *scriptRun) {
			s.mustRestart(s.job, request)
			s.ms += 600_000
			s.must(member, &logv1.EndAttempt{JobId: s.job, Fence: s.fence, Failure: classPreemption})
		}
	}
	for name, c := range map[string]struct {
		play     func(*scriptRun)
		isKilled bool
	}{
		"a NaN in the log":       {func(s *scriptRun) { s.divergeAfter(25) }, true},
		"NaN weights":            {func(s *scriptRun) { s.saveWeights(nanWeights, 30) }, true},
		"a rollback":             {restart(&apiv1.RestartRequest{FromStep: new(uint64(10))}), true},
		"a rollback with grace":  {restart(&apiv1.RestartRequest{FromStep: new(uint64(10)), GraceS: new(uint32(60))}), false},
		"a restart without time": {restart(&apiv1.RestartRequest{GraceS: new(uint32(0))}), false},
		"a crash":                {func(s *scriptRun) { s.exitScript(1) }, false},
	} {
		for _, at := range []uint32{level.DiscardedAttempts - 1, level.DiscardedAttempts} {
			s := startScript(t, at)
			s.save("/out", 10, 20)
			c.play(s)
			if want := c.isKilled && at == level.DiscardedAttempts; s.attempt().State == attemptRunning || s.isKilled() != want {
				t.Errorf("%s at level %d: %s", name, at, text(s.attempt()))
			}
		}
	}
}

func TestADivergenceSpoilsNoSaveOfAnEarlierTraining(t *testing.T) {
	for name, c := range map[string]struct {
		level       uint32
		play        func(*scriptRun)
		wantSkipped string
	}{
		"before its first save": {level.EarlierTrainings, func(s *scriptRun) { s.srun("sft") }, ""},
		"after its own saves": {level.EarlierTrainings, func(s *scriptRun) {
			s.srun("sft")
			s.save("/out/sft", 30, 45)
		}, "45"},
		"no other step has begun": {level.EarlierTrainings, func(*scriptRun) {}, "60 70"},
		"at the released level":   {level.EarlierTrainings - 1, func(s *scriptRun) { s.srun("sft") }, "60 70"},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, c.level)
			s.train("pretrain", 0, "/out/pre", 60, 70)
			c.play(s)
			s.divergeAfter(40)
			s.exitScript(1)
			s.expectSteps(c.wantSkipped, (*apiv1.Checkpoint).GetSkipped)
		})
	}
}

// sbatchIn submits a job with the environment of a script that runs in another one.
func (s *scriptRun) sbatchIn(caller uint32, name, text string, dependencies ...*apiv1.Dependency) uint32 {
	spec, environment := batchSpec(), fmt.Sprintf("HOME=/home\x00SLURM_JOB_ID=%d\x00", caller)
	spec.Name, spec.ScriptBlob, spec.EnvironmentBlob = name, hashOf([]byte(text)), hashOf([]byte(environment))
	spec.Dependencies = dependencies
	blobs := []*logv1.BlobContent{blobOf(text), blobOf(environment)}
	return s.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: blobs}).Submitted[0].JobId
}

func TestAScriptThatSubmitsItsSuccessorIsNotRestartedBesideIt(t *testing.T) {
	const other = "#!/bin/sh\nevaluate\n"
	fail := func(s *scriptRun) { s.train("train", 3, "/out", 10) }
	for name, c := range map[string]struct {
		play     func(*scriptRun)
		restarts bool
	}{
		"the same script":  {func(s *scriptRun) { fail(s); s.sbatchIn(s.job, "next", script) }, false},
		"the same name":    {func(s *scriptRun) { fail(s); s.sbatchIn(s.job, "job", other) }, false},
		"an evaluation":    {func(s *scriptRun) { fail(s); s.sbatchIn(s.job, "eval", other) }, true},
		"from another job": {func(s *scriptRun) { fail(s); s.sbatchIn(s.job*10, "job", script) }, true},
		"before the step":  {func(s *scriptRun) { s.sbatchIn(s.job, "job", script); fail(s) }, true},
	} {
		for code, wantState := range map[uint32]apiv1.JobState{0: jobCompleted, 3: apiv1.JobState_JOB_STATE_FAILED} {
			for _, at := range []uint32{level.Successors - 1, level.Successors} {
				s, want := startScript(t, at), wantState
				c.play(s)
				if c.restarts || at < level.Successors {
					want = jobPending
				}
				if a := s.exitScript(code); a.FinalState != want {
					t.Errorf("%s, exit code %d, level %d: %s", name, code, at, text(a))
				}
			}
		}
	}
}

func TestASuccessorThatMayRunIsRespectedAfterADivergenceAndUnderAnyResponse(t *testing.T) {
	s := startScript(t, level.Successors, withPolicy(&apiv1.Policy{Rules: ruleFor(policy.FailedStep, policy.Off)}))
	s.train("train", 3, "/out", 10)
	s.sbatchIn(s.job, "job", script)
	if a := s.exitScript(3); a.FinalState == jobPending {
		t.Errorf("it restarts beside its successor: %s", text(a))
	}
	for _, waits := range []bool{false, true} {
		s := startScript(t, level.Successors)
		s.train("train", 3, "/out", 10)
		if waits {
			s.sbatchIn(s.job, "job", script, afterAny(s.job))
		} else {
			s.sbatchIn(s.job, "job", script)
		}
		s.divergeAfter(5)
		if a := s.exitScript(0); (a.FinalState == jobPending) != waits {
			t.Errorf("the successor waits: %v; %s", waits, text(a))
		}
	}
}

func TestALateReportOfTheScriptsOwnTrainingMakesNoUploadATraining(t *testing.T) {
	for _, isSignOlder := range []bool{true, false} {
		s := startScript(t, level.EarlierTrainings)
		signTime := s.stamp()
		upload := s.srun("upload")
		if s.ms += 1000; !isSignOlder {
			signTime = s.stamp()
		}
		s.tell(&logv1.Progressed{Step: 40, HasTrained: true, LastTime: signTime})
		s.exit(upload, 1)
		if a := s.exitScript(0); (a.FinalState == jobCompleted) != isSignOlder {
			t.Errorf("the sign is older: %v; %s", isSignOlder, text(a))
		}
	}
}

func afterAny(job uint32) *apiv1.Dependency {
	return &apiv1.Dependency{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_ANY, JobId: job}
}

func TestARestartDoesNotForkAChainThatSubmitsItsSuccessorFirst(t *testing.T) {
	const evaluation = "#!/bin/sh\nevaluate\n"
	singleton := &apiv1.Dependency{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_SINGLETON}
	next := func(s *scriptRun) uint32 { return s.sbatchIn(s.job, "next", script, afterAny(s.job)) }
	for name, c := range map[string]struct {
		submit func(*scriptRun) uint32
		isKept bool
	}{
		"a successor":    {next, true},
		"two in advance": {func(s *scriptRun) uint32 { return s.sbatchIn(s.job, "next", script, afterAny(next(s))) }, true},
		"a singleton":    {func(s *scriptRun) uint32 { return s.sbatchIn(s.job, "job", script, singleton) }, true},
		"an evaluation":  {func(s *scriptRun) uint32 { return s.sbatchIn(s.job, "eval", evaluation, afterAny(s.job)) }, false},
		"no dependency":  {func(s *scriptRun) uint32 { return s.sbatchIn(s.job, "job", script) }, false},
		"from outside":   {func(s *scriptRun) uint32 { return s.sbatchIn(0, "job", script, afterAny(s.job)) }, false},
		"another name": {func(s *scriptRun) uint32 {
			return s.sbatchIn(s.job, fmt.Sprint("next", s.fence.Attempt), script, afterAny(s.job))
		}, false},
	} {
		for _, at := range []uint32{level.Successors - 1, level.Successors} {
			s := startScript(t, at)
			first := c.submit(s)
			if c.submit(s) == first {
				t.Errorf("%s, level %d: one attempt cannot submit two", name, at)
			}
			s.failAndBegin()
			if isKept := c.submit(s) == first; isKept != (c.isKept && at >= level.Successors) {
				t.Errorf("%s, level %d: kept: %v", name, at, isKept)
			}
		}
	}
}

// restartBesideRejectedSave leaves step 30 skipped but in place, and the job resuming from step 20.
func restartBesideRejectedSave(t *testing.T, at uint32) *scriptRun {
	s := startScript(t, at)
	s.save("/out", 20, 30)
	s.divergeAfter(28)
	s.failAndBegin()
	return s
}

func TestAProgramThatLoadsARejectedSaveIsHeldUntilAPersonReleasesIt(t *testing.T) {
	s := restartBesideRejectedSave(t, level.RejectedSaves)
	s.logSteps(31, 32)
	s.save("/out", 40)
	s.exitScript(0)
	status := s.status(s.job)
	if status.Held == 0 || !s.isKilled() || !strings.Contains(status.Intervention.GetMessage(), "step 30, which was rejected") {
		t.Fatal(text(status))
	}
	s.expectSteps("30 40", (*apiv1.Checkpoint).GetSkipped)

	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Hold{}}})
	s.begin()
	if s.logSteps(31, 32); s.attempt().State != attemptRunning {
		t.Errorf("the release has not won: %s", text(s.attempt()))
	}
}

func TestOtherFirstStepsBesideARejectedSaveStopNothing(t *testing.T) {
	for name, c := range map[string]struct {
		level uint32
		steps []uint64
	}{
		"from the chosen save":  {level.RejectedSaves, []uint64{21, 22}},
		"a log of every tenth":  {level.RejectedSaves, []uint64{30, 40}},
		"another counter":       {level.RejectedSaves, []uint64{2001, 2002}},
		"at the released level": {level.RejectedSaves - 1, []uint64{31, 32}},
	} {
		s := restartBesideRejectedSave(t, c.level)
		if s.logSteps(c.steps...); s.attempt().State != attemptRunning {
			t.Errorf("%s: %s", name, text(s.attempt()))
		}
	}
}

func TestARestartThatStillDivergesIsHeldAlthoughItsSavesAreUnknown(t *testing.T) {
	const now = level.RejectedSaves
	diverge := func(s *scriptRun) { s.divergeAfter(57) }
	warn := func(s *scriptRun) {
		s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
	}
	resumeAt := func(step uint64) func(*scriptRun) { return func(s *scriptRun) { s.logSteps(step, step+1) } }
	logSoundLoss := func(s *scriptRun) {
		s.tell(&logv1.Progressed{Step: 62, HasTrained: true, FiniteLoss: &apiv1.FiniteLoss{Step: 62, Time: s.stamp()}})
	}
	matchFailure := func(s *scriptRun) { s.tell(&apiv1.BadOutput{GoodStep: 57, Message: "a line", IsFailureLine: true}) }
	restart := func(s *scriptRun) { s.failAndBegin() }
	release := func(s *scriptRun) {
		s.exitScript(1)
		s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Hold{}}})
		s.begin()
	}
	respond := func(response apiv1.Response) func(*scriptRun) {
		rules := []*apiv1.FindingRule{{Finding: policy.LoadedBadSave, Response: response}}
		return func(s *scriptRun) { s.changePolicy(alice, &apiv1.PolicyChange{Rules: rules}) }
	}
	type events = []func(*scriptRun)
	for name, c := range map[string]struct {
		level  uint32
		events events
		isHeld bool
	}{
		"steps, then NaN":          {now, events{diverge, restart, resumeAt(61), warn}, true},
		"NaN, then steps":          {now, events{diverge, restart, warn, resumeAt(61)}, true},
		"after another failure":    {now, events{diverge, restart, restart, resumeAt(61), warn}, true},
		"twice from that save":     {now, events{diverge, restart, resumeAt(61), restart, resumeAt(61), warn}, true},
		"at the released level":    {now - 1, events{diverge, restart, resumeAt(61), warn}, false},
		"no NaN":                   {now, events{diverge, restart, resumeAt(61)}, false},
		"from a sound save":        {now, events{diverge, restart, resumeAt(58), warn}, false},
		"after a crash":            {now, events{restart, resumeAt(61), warn}, false},
		"after a failure line":     {now, events{matchFailure, restart, resumeAt(61), warn}, false},
		"a sound loss came first":  {now, events{diverge, restart, resumeAt(61), logSoundLoss, warn}, false},
		"a sound attempt between":  {now, events{diverge, restart, logSoundLoss, restart, resumeAt(81), warn}, false},
		"the policy only warns":    {now, events{diverge, restart, respond(policy.Warn), resumeAt(61), warn}, false},
		"the policy turns it off":  {now, events{diverge, restart, respond(policy.Off), resumeAt(61), warn}, false},
		"a person has released it": {now, events{diverge, restart, resumeAt(61), warn, release, resumeAt(61), warn}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := startScript(t, c.level)
			s.logSteps(1, 2)
			for _, happen := range c.events {
				happen(s)
			}
			if isEnded := s.attempt().State != attemptRunning; isEnded != c.isHeld {
				t.Fatal(text(s.attempt()))
			}
			if !c.isHeld {
				return
			}
			s.exitScript(1)
			status := s.status(s.job)
			message := status.Intervention.GetMessage()
			if status.Held == 0 || !strings.Contains(message, "last good step was 57") || !strings.Contains(message, "--policy") {
				t.Error(text(status))
			}
		})
	}
}

func TestASweepGoesOnWithoutATrialThatStillDiverges(t *testing.T) {
	s := startScript(t, level.RejectedSaves)
	s.srun("train --lr 1")
	s.logSteps(1, 2)
	s.divergeAfter(57)
	s.failAndBegin()

	diverged := s.srun("train --lr 1")
	s.logSteps(61, 62)
	s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
	isEnding := func(step *apiv1.Step) bool { return s.m.s.Step(s.job, s.fence.Attempt, step.Id).Ending }
	if !isEnding(diverged) {
		t.Fatalf("the trial goes on: %s", text(s.attempt()))
	}
	s.exit(diverged, 137)

	next := s.srun("train --lr 2")
	if s.logSteps(61, 62); isEnding(next) || s.attempt().State != attemptRunning {
		t.Errorf("the next trial was stopped: %s", text(s.attempt()))
	}
}

func TestATrialThatStillDivergesIsKilledAlthoughAnotherTrialsSaveWasNamed(t *testing.T) {
	s := startScript(t, level.Max)
	s.train("train --lr 2", 0, "/out/2", 40)
	s.srun("train --lr 1")
	s.logSteps(1, 2)
	s.divergeAfter(24)
	s.failAndBegin()

	s.exit(s.srun("train --lr 2"), 0)
	diverged := s.srun("train --lr 1")
	s.logSteps(31, 32)
	s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
	if !s.m.s.Step(s.job, s.fence.Attempt, diverged.Id).Ending || s.hasEnded() || len(s.listSkipped()) > 0 {
		t.Errorf("skipped %v: %s", s.listSkipped(), text(s.attempt()))
	}
}

func TestOnlyTheSavesOfADroppedTrialSinceItsLastGoodLossAreSkipped(t *testing.T) {
	s := startScript(t, level.Max)
	s.srun("train --lr 1")
	s.divergeAfter(24)
	s.failAndBegin()

	s.train("train --lr 2", 0, "/out/2", 40)
	diverged := s.srun("train --lr 1")
	s.save("/out/1", 20, 30)
	s.divergeAfter(24)
	s.save("/out/1", 31)
	s.exit(diverged, 137)
	s.train("train --lr 3", 0, "/out/3", 30)
	if want := []string{"1/step-30", "1/step-31"}; !slices.Equal(s.listSkipped(), want) {
		t.Errorf("skipped %v, want %v", s.listSkipped(), want)
	}
}

func TestTimeDecidesAboutSavesThatCountSomethingElseThanTheLog(t *testing.T) {
	for at, wantSkipped := range map[uint32]string{level.EarlierTrainings: "61440", level.EarlierTrainings - 1: "20480 40960 61440"} {
		s := startScript(t, at)
		s.save("/out", 20480, 40960)
		goodTime := s.stamp()
		s.save("/out", 61440)
		s.tell(&apiv1.BadOutput{GoodStep: 24, GoodTime: goodTime, Message: "NaN"})
		s.exitScript(1)
		s.expectSteps(wantSkipped, (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestAJobsOnlySaveIsSparedIfItMayPrecedeTheLastGoodLoss(t *testing.T) {
	for earlierS, wantSkipped := range map[int64]string{2: "40960", 8: "20480 40960"} {
		s := startScript(t, level.EarlierTrainings)
		s.save("/out", 20480)
		good := s.stamp()
		good.Seconds -= 10 + earlierS // The report of a save comes 10 s after it.
		s.save("/out", 40960)
		s.tell(&apiv1.BadOutput{GoodStep: 17, GoodTime: good, Message: "its loss is not a number"})
		s.exitScript(1)
		s.expectSteps(wantSkipped, (*apiv1.Checkpoint).GetSkipped)
	}
}

func TestASweepWithoutSrunSendsNoTrialBack(t *testing.T) {
	for earlier, isSentBack := range map[string]bool{"/out/low": false, "/out/high": true} {
		s, hasSkipped := startScript(t, level.Max), false
		s.save(earlier, 30, 40)
		s.save("/out/high", 30, 40)
		s.repeat(func(s *scriptRun, isFirst bool) {
			s.endAt(45, 0)
			s.exitScript(137)
			hasSkipped = hasSkipped || len(s.listSkipped()) > 0
		})
		if hasSkipped != isSentBack {
			t.Errorf("beside %s the job goes back: %v", earlier, hasSkipped)
		}
	}
}

func TestAChainsNextJobIsHeldIfItPrintsOnlyNaNAfterADivergence(t *testing.T) {
	for _, hasDiverged := range []bool{true, false} {
		s := startScript(t, level.Max)
		step := s.srun("train")
		s.tell(&logv1.Progressed{Step: 16, HasTrained: true, LossMicros: new(int64(2_000_000))})
		s.exit(step, 3)
		spec, environment := proto.CloneOf(s.m.s.Job(s.job).Spec), fmt.Sprintf("SLURM_JOB_ID=%d\x00", s.job)
		spec.EnvironmentBlob = hashOf([]byte(environment))
		next := s.must(alice, &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blobOf(environment)}})
		if hasDiverged {
			s.divergeAfter(16)
		}
		s.exitScript(3)

		s.job = next.Submitted[0].JobId
		s.begin()
		s.logSteps(21, 22)
		s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
		if s.exitScript(0); s.isHeld() != hasDiverged {
			t.Errorf("after a divergence: %v; %s", hasDiverged, text(s.attempt()))
		}
	}
}

func TestAFailingTrialNeverSendsAFinishedOneBack(t *testing.T) {
	for at, isSentBack := range map[uint32]bool{level.EarlierTrainings: false, level.EarlierTrainings - 1: true} {
		s, hasSkipped := startScript(t, at), false
		s.train("train high", 0, "/out/high", 30, 40)
		for try := 0; try < 6 && !s.isHeld(); try++ {
			s.exit(s.srun("train low"), 1)
			s.exitScript(1)
			hasSkipped = hasSkipped || slices.ContainsFunc(s.m.s.Ledger(s.job), (*apiv1.Checkpoint).GetSkipped)
			if s.ms += 600_000; !s.isHeld() {
				s.begin()
			}
		}
		if hasSkipped != isSentBack {
			t.Errorf("level %d: skipped: %v", at, hasSkipped)
		}
	}
}

func TestATrialThatPrintsOnlyNaNIsKilledIfItsSavesCannotBeMoved(t *testing.T) {
	for _, isDeclared := range []bool{false, true} {
		s := startText(t, "#!/bin/bash\nfor lr in 1 2; do srun train --lr $lr; done\n", func(spec *apiv1.JobSpec) {
			if !isDeclared {
				spec.Checkpoint = nil
			}
		})
		s.srun("train --lr 1")
		s.tell(&logv1.Progressed{Step: 24, HasTrained: true, LossMicros: new(int64(2_000_000))})
		if isDeclared {
			s.save("/out", 20)
		} else {
			s.findSave(20)
		}
		s.divergeAfter(24)
		s.failAndBegin()

		trial := s.srun("train --lr 1")
		s.tell(&logv1.Progressed{Step: 22, HasTrained: true})
		s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
		if !s.m.s.Step(s.job, s.fence.Attempt, trial.Id).Ending || s.hasEnded() != isDeclared {
			t.Errorf("with a declared directory: %v; %s", isDeclared, text(s.attempt()))
		}
	}
}

func TestASweepThatFailsAfterItsLastTrialWasDroppedIsNotHeld(t *testing.T) {
	for script, isHeld := range map[string]bool{sweepText: false, "srun train --lr 2": true} {
		s := startText(t, script, declareNothing)
		outcome := s.repeat(func(s *scriptRun, isFirst bool) {
			trial := s.srun("train --lr 2")
			if isFirst {
				s.logSteps(1, 2)
				s.divergeAfter(24)
			} else {
				s.logSteps(31, 32)
				s.tell(&apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_LIKELY_DIVERGED, Message: "NaN"})
			}
			s.exit(trial, 137)
			s.exitScript(1)
		})
		if s.isHeld() != isHeld || outcome == "RESTARTS" {
			t.Errorf("%s: %s", script, outcome)
		}
	}
}

func TestASlowGateIsRecognisedAlthoughItsFirstTryHung(t *testing.T) {
	s := startScript(t, level.Max, declareNothing)
	outcome := s.repeat(func(s *scriptRun, isFirst bool) {
		training := s.srun("train")
		if isFirst {
			s.logSteps(1, 40)
			s.tell(&apiv1.TrainingEnd{LoggedStep: 40, StepId: training.Id})
		}
		s.exit(training, 0)
		s.ms += 3_600_000
		if isFirst {
			s.tell(&logv1.Hung{SilentS: 600})
			s.ms += 60_000
			s.must(member, &logv1.ReviewAttempt{JobId: s.job, Attempt: 1})
		}
		s.exitScript(1)
	})
	if outcome != "FAILED 3" {
		t.Errorf("the job is %s", outcome)
	}
}

func TestTheFirstStepsOfADroppedTrialDoNotStopTheNextOne(t *testing.T) {
	s := startText(t, sweepText, declareNothing)
	s.srun("train --lr 1")
	s.logSteps(1, 2)
	s.findSave(20, asFinite)
	s.findSave(30, asDiverged)
	s.failAndBegin()

	dropped := s.srun("train --lr 1")
	s.logSteps(31, 32)
	if !s.m.s.Step(s.job, s.fence.Attempt, dropped.Id).Ending {
		t.Fatalf("the trial goes on: %s", text(s.attempt()))
	}
	s.exit(dropped, 137)
	s.srun("train --lr 2")
	s.ms += 60_000
	if s.tell(&logv1.Progressed{Step: 5, HasTrained: true, FirstSteps: []uint64{31, 32}}); s.hasEnded() {
		t.Errorf("the next trial was stopped: %s", text(s.attempt()))
	}
}
