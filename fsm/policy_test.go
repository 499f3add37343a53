package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// withPolicy completes a job's policy as a server does.
func withPolicy(own *apiv1.Policy) func(*apiv1.JobSpec) {
	return func(spec *apiv1.JobSpec) {
		spec.Requeue, spec.Recovery.Policy = true, policy.Resolve(own, nil)
		spec.Recovery.AutoResume = new(!own.GetObserves())
	}
}

func ruleFor(kind apiv1.FindingKind, response apiv1.Response) []*apiv1.FindingRule {
	return []*apiv1.FindingRule{{Finding: kind, Response: response}}
}

// responsesTo returns what a job's attempts have recorded of a kind of finding.
func (s *scriptRun) responsesTo(kind apiv1.FindingKind) (responses []apiv1.Response) {
	for a := range s.check().Attempts(s.job) {
		for _, f := range a.Findings {
			if f.Kind == kind && f.Message != "" && !slices.Contains(responses, f.Response) {
				responses = append(responses, f.Response)
			}
		}
	}
	return responses
}

func (s *scriptRun) hasEnded() bool { return s.attempt().State != attemptRunning }
func (s *scriptRun) isHeld() bool   { return s.status(s.job).Held != 0 }

func (s *scriptRun) changePolicy(caller *apiv1.Principal, change *apiv1.PolicyChange) []*apiv1.ErrorDetail {
	request := &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Policy{Policy: change}}
	return s.do(caller, &logv1.UpdateJobs{Request: request}).Refusals
}

// failStarts has a job that has saved fail at its next starts, until it is held or isDone.
func (s *scriptRun) failStarts(isDone func() bool) bool {
	s.save("/out", 10, 20)
	s.endAt(25, 0)
	for range 12 {
		if s.exitScript(1); isDone() || s.isHeld() {
			break
		}
		s.ms += 600_000
		s.begin()
	}
	return isDone()
}

// findingCases cause a finding each, and report whether its action has followed.
var findingCases = map[apiv1.FindingKind]func(*scriptRun) bool{
	policy.Crash: func(s *scriptRun) bool { return s.exitScript(1).FinalState == jobPending },
	policy.FailedStep: func(s *scriptRun) bool {
		s.train("train", 1, "/out", 10)
		return s.exitScript(0).FinalState == jobPending
	},
	policy.Timeout: func(s *scriptRun) bool {
		s.tell(&logv1.Hung{SilentS: 600})
		return s.attempt().Hang != nil
	},
	policy.NaNLoss:    func(s *scriptRun) bool { s.divergeAfter(25); return s.hasEnded() },
	policy.NaNWeights: func(s *scriptRun) bool { s.saveWeights(nanWeights, 30); return s.hasEnded() },
	policy.FailureLine: func(s *scriptRun) bool {
		s.tell(&apiv1.BadOutput{Message: "a match", IsFailureLine: true})
		return s.hasEnded()
	},
	policy.RepeatedNaN: func(s *scriptRun) bool {
		s.srun("train")
		s.divergeAfter(25)
		s.failAndBegin()
		s.srun("train")
		s.divergeAfter(25)
		return !s.hasEnded()
	},
	policy.SuspectNode: func(s *scriptRun) bool {
		s.crashWithECC(s.srun("train"))
		return len(s.exitScript(1).Diagnosis.GetBlamedNodes()) > 0
	},
	policy.UnloadableSave: func(s *scriptRun) bool {
		return s.failStarts(func() bool { return slices.ContainsFunc(s.m.s.Ledger(s.job), (*apiv1.Checkpoint).GetSkipped) })
	},
	policy.Outage: func(s *scriptRun) bool {
		return s.failStarts(func() bool { return s.status(s.job).Streak.GetPauses() > 0 })
	},
	policy.LoadedBadSave: func(s *scriptRun) bool {
		s.save("/out", 20, 30)
		s.divergeAfter(28)
		s.failAndBegin()
		s.logSteps(31, 32)
		return s.hasEnded()
	},
	policy.LostSaves: func(s *scriptRun) bool {
		s.saveAs("/out/last", 10, apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE)
		s.must(member, &logv1.EndAttempt{JobId: s.job, Fence: s.fence, Failure: classPreemption})
		s.failAndBegin("/out/last")
		return s.isHeld()
	},
	policy.UnfinishedRun: func(s *scriptRun) bool {
		s.tell(&apiv1.TrainingEnd{Step: 10, TotalSteps: 100})
		return s.exitScript(0).FinalState == jobPending
	},
	policy.InterruptedRun: func(s *scriptRun) bool {
		s.drainWithin(600)
		s.save("/out", 16)
		return s.exitHaving(seen).FinalState == jobPending
	},
	policy.SecondSuccessor: func(s *scriptRun) bool {
		first := s.sbatchIn(s.job, "job", script, afterAny(s.job))
		s.failAndBegin()
		return s.sbatchIn(s.job, "job", script, afterAny(s.job)) == first
	},
}

func (s *scriptRun) crashWithECC(step *apiv1.Step) {
	s.tell(&logv1.StepEnded{
		StepId: step.Id, Exits: exits(0, 1, 1, 0), FirstFailure: &apiv1.FailedTask{Code: 1, Time: s.stamp()},
		FirstError: &apiv1.ProgramError{
			Kind: apiv1.ErrorKind_ERROR_KIND_NODE, Name: "ECC", Text: "uncorrectable ECC error", Time: s.stamp(), NodeCount: 1, TaskFailed: true,
		},
	})
}

func TestEachFindingIsActedOnRecordedOrIgnoredAsThePolicySays(t *testing.T) {
	for kind, play := range findingCases {
		for _, response := range []apiv1.Response{policy.Act, policy.Warn, policy.Off} {
			t.Run(policy.RowOf(kind).Name+"/"+response.String(), func(t *testing.T) {
				s := startScript(t, level.Max, withPolicy(&apiv1.Policy{Rules: ruleFor(kind, response)}))
				want := []apiv1.Response{response}
				if response == policy.Off {
					want = nil
				}
				if hasActed := play(s); hasActed != (response == policy.Act) || !slices.Equal(s.responsesTo(kind), want) {
					t.Errorf("acted: %v; recorded: %v\n%s", hasActed, s.responsesTo(kind), text(s.attempt()))
				}
			})
		}
	}
}

func TestAJobThatObservesEndsAsWithRequeueAndListsWhatWouldHaveBeenDone(t *testing.T) {
	requeueOnly := func(spec *apiv1.JobSpec) { spec.Recovery, spec.Requeue, spec.AutomaticRecovery = nil, true, true }
	for _, kind := range []apiv1.FindingKind{policy.Crash, policy.FailedStep, policy.NaNWeights, policy.LostSaves, policy.UnfinishedRun} {
		plain := startScript(t, level.Policies, requeueOnly)
		s := startScript(t, level.Policies, withPolicy(&apiv1.Policy{Observes: true}))
		findingCases[kind](plain)
		findingCases[kind](s)
		a, want := s.attempt(), plain.attempt()
		isAlike := a.Number == want.Number && a.State == want.State && a.FinalState == want.FinalState && !s.isHeld()
		if !isAlike || len(a.Signals) > 0 || !slices.Equal(s.responsesTo(kind), []apiv1.Response{policy.Warn}) {
			t.Errorf("%v:\n%s\nwith --requeue:\n%s", kind, text(a), text(want))
		}
	}
}

func TestTheOwnerChangesThePolicyOfARunningJob(t *testing.T) {
	s := startScript(t, level.Policies, withPolicy(&apiv1.Policy{Observes: true}))
	if s.divergeAfter(25); s.hasEnded() {
		t.Fatal("it only observes, and is ended")
	}
	act := &apiv1.PolicyChange{Observes: new(false), Rules: ruleFor(policy.NaNWeights, policy.Off)}
	tooShort := &apiv1.PolicyChange{Limits: &apiv1.PolicyLimits{StandstillS: 5}}
	if len(s.changePolicy(bob, act)) == 0 || len(s.changePolicy(alice, tooShort)) == 0 || len(s.changePolicy(alice, act)) > 0 {
		t.Fatal("only the owner's valid change may pass")
	}
	if s.saveWeights(nanWeights, 30); s.hasEnded() {
		t.Fatal("a finding that is off has ended it")
	}
	if s.divergeAfter(25); !s.hasEnded() || s.attempt().Number != 1 {
		t.Errorf("it does not act: %s", text(s.attempt()))
	}
}

func TestAStandstillAloneEndsAnAttemptJustBeforePyTorchWould(t *testing.T) {
	declared := &apiv1.Policy{Limits: &apiv1.PolicyLimits{StandstillS: 60}}
	for name, c := range map[string]struct {
		own           *apiv1.Policy
		doing         activity
		leastS, mostS int64
	}{
		"by default":           {nil, idling, 535, 570},
		"with an error":        {nil, activity{showsError: true}, 200, 270},
		"as declared":          {declared, idling, 55, 100},
		"while it waits":       {nil, activity{isExcused: true}, 0, 0},
		"if the policy is off": {&apiv1.Policy{Rules: ruleFor(policy.Standstill, policy.Off)}, idling, 0, 0},
	} {
		w := startWatchedRun(t, withPolicy(c.own))
		w.train(100)
		endedS := w.play(c.doing, hourS)
		isWarnedEarly := w.warnedS > 0 && w.warnedS <= 2*minuteS
		if endedS < c.leastS || endedS > c.mostS || isWarnedEarly == c.doing.isExcused {
			t.Errorf("%s: warned after %d s, ended after %d s", name, w.warnedS, endedS)
		}
	}
}

func TestAnObservedHangIsRecordedAndCallsNobody(t *testing.T) {
	w := startWatchedRun(t, withPolicy(&apiv1.Policy{Observes: true}))
	w.train(100)
	w.survive(idling, 5*hourS)
	for _, kind := range []apiv1.FindingKind{policy.Standstill, policy.BusySilence} {
		if !slices.Equal(w.responsesTo(kind), []apiv1.Response{policy.Warn}) {
			t.Errorf("%v is not recorded: %s", kind, text(w.attempt()))
		}
	}
	if a := w.attempt(); len(a.Signals) > 0 || w.status(w.job).Intervention != nil || a.Watch.Inspections > 40 {
		t.Errorf("it is not left alone: %s", text(a))
	}
	if w.changePolicy(alice, &apiv1.PolicyChange{Observes: new(false)}); w.play(idling, hourS) == 0 {
		t.Error("the hang outlasts the change to acting")
	}
}

func TestARepeatedDivergenceEndsOnlyItsTrial(t *testing.T) {
	trial := func(s *scriptRun) { s.train("train --lr 3 --out /out/3", 0, "/out/3", 50) }
	for name, c := range map[string]struct {
		before, after func(*scriptRun)
		completes     bool
	}{
		"another trial follows": {func(*scriptRun) {}, trial, true},
		"it is the last trial":  {trial, func(*scriptRun) {}, true},
		"the others are finished": {func(s *scriptRun) {
			if s.fence.Attempt == 1 {
				s.train("train low", 0, "/out/low", 50)
			} else {
				s.exit(s.srun("train low"), 0)
			}
		}, func(*scriptRun) {}, true},
		"a preparation is no trial": {func(s *scriptRun) { s.exit(s.srun("train --prepare"), 0) }, func(*scriptRun) {}, false},
		"it is the only one":        {func(*scriptRun) {}, func(s *scriptRun) { s.exit(s.srun("upload"), 0) }, false},
		"it is the last stage":      {func(s *scriptRun) { s.train("pretrain", 0, "/out/pre", 50) }, func(*scriptRun) {}, false},
	} {
		s := startScript(t, level.Policies, withPolicy(nil))
		var step *apiv1.Step
		for attempt := range 2 {
			if attempt > 0 {
				s.failAndBegin()
			}
			c.before(s)
			step = s.srun("train --lr 2 --out /out/2")
			s.divergeAfter(25)
		}
		if s.hasEnded() || !s.m.s.Step(s.job, 2, step.Id).Ending {
			t.Fatalf("%s: %s", name, text(s.attempt()))
		}
		s.exit(step, 137)
		c.after(s)
		if a := s.exitScript(0); (a.FinalState == jobCompleted) != c.completes || (a.BadOutput == nil) != c.completes {
			t.Errorf("%s: %s", name, text(a))
		}
	}
}

func TestADivergenceFurtherOnRestartsTheJobAgain(t *testing.T) {
	s := startScript(t, level.Policies, withPolicy(nil))
	s.srun("train")
	s.divergeAfter(25)
	s.failAndBegin()
	s.srun("train")
	s.save("/out", 100)
	if s.divergeAfter(150); !s.hasEnded() {
		t.Error(text(s.attempt()))
	}
}

func (s *scriptRun) requeueItself() {
	change := &apiv1.UpdateJobRequest_Requeue{Requeue: true}
	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Attempt: s.fence.Attempt, Change: change}})
}

func TestAFailureIsDiagnosedWhoeverRequeuesTheJob(t *testing.T) {
	s := startScript(t, level.Policies, withPolicy(nil))
	step := s.srun("train")
	s.requeueItself() // srun has heard of the exit first.
	s.crashWithECC(step)
	if a := s.exitScript(1); !slices.Equal(a.Diagnosis.GetBlamedNodes(), []string{"n1"}) || s.status(s.job).State != jobPending {
		t.Errorf("the node is kept: %s", text(a))
	}

	for name, c := range map[string]struct {
		turn   func(s *scriptRun, number uint64)
		isHeld bool
	}{
		"it never trains":        {func(s *scriptRun, _ uint64) { s.exit(s.srun("train"), 1) }, true},
		"it asks for more turns": {func(s *scriptRun, n uint64) { s.train("train", 3, "/out", 10*n) }, false},
		"timeout stops it":       {func(s *scriptRun, _ uint64) { s.exit(s.srun("train"), 143) }, false},
	} {
		s := startScript(t, level.Policies, withPolicy(nil))
		for turn := uint64(1); turn < 12; turn++ {
			c.turn(s, turn)
			s.requeueItself()
			if s.exitScript(1); s.isHeld() {
				break
			}
			s.ms += 600_000
			s.begin()
		}
		if s.isHeld() != c.isHeld || (len(s.responsesTo(policy.FailedStep)) > 0) != c.isHeld {
			t.Errorf("%s: %s", name, text(s.status(s.job)))
		}
	}
}

func TestAScriptThatRequeuesATrainingThatAlwaysDivergesIsHeld(t *testing.T) {
	s := startScript(t, level.Policies, withPolicy(nil))
	for range 12 {
		step := s.srun("train")
		if s.divergeAfter(25); !s.hasEnded() {
			s.exit(step, 137)
			s.requeueItself()
		}
		if s.exitScript(1); s.isHeld() {
			return
		}
		s.ms += 600_000
		s.begin()
	}
	t.Errorf("it goes in circles: %s", text(s.attempt()))
}

func TestAnUnfinishedRunIsContinuedOnlyWhileItGetsFurther(t *testing.T) {
	for last, wantMessage := range map[uint64]string{100: "", 20: "step 20 of 100"} {
		s := startScript(t, level.Policies, withPolicy(&apiv1.Policy{Rules: ruleFor(policy.UnfinishedRun, policy.Act)}))
		for _, step := range []uint64{10, 20} {
			s.tell(&apiv1.TrainingEnd{Step: step, TotalSteps: 100})
			s.exitScript(0)
			s.begin()
		}
		s.tell(&apiv1.TrainingEnd{Step: last, TotalSteps: 100})
		s.exitScript(0)
		if status := s.status(s.job); status.State != jobCompleted || !strings.HasSuffix(status.Sentence, wantMessage) {
			t.Errorf("last step %d: %s", last, text(status))
		}
	}
}

func TestASaveIsNotBlamedForAnErrorThatCameBeforeItWasLoaded(t *testing.T) {
	for firstLocation, isSkipped := range map[string]bool{"train.py:90": false, "train.py:41": true} {
		s, location := startScript(t, level.Policies, withPolicy(nil)), firstLocation
		s.save("/out", 10, 20)
		for range 6 {
			raised := &apiv1.ProgramError{Kind: apiv1.ErrorKind_ERROR_KIND_UNCLEAR, Text: "KeyError", Location: location, Time: s.stamp(), TaskFailed: true}
			s.tell(&logv1.StepEnded{StepId: BatchStep, Exits: exits(0, 1, 1, 0), FirstError: raised})
			s.tell(&logv1.AttemptReaped{})
			s.ms, location = s.ms+600_000, "train.py:90"
			s.begin()
		}
		if hasSkipped := len(s.responsesTo(policy.UnloadableSave)) > 0; hasSkipped != isSkipped {
			t.Errorf("first raised at %s; skipped: %v", firstLocation, hasSkipped)
		}
	}
}

func TestASaveThatFailsAfterANodesErrorIsSkippedAtOnce(t *testing.T) {
	for _, hadNodeError := range []bool{true, false} {
		s := startScript(t, level.Policies, withPolicy(nil))
		step := s.srun("train")
		s.save("/out", 20, 24)
		if hadNodeError {
			s.crashWithECC(step)
		} else {
			s.exit(step, 1)
		}
		s.exitScript(1)
		s.reportChecks(1)
		s.begin()
		if got := s.attempt().Resume.GetStep(); got != 24 {
			t.Fatalf("the first restart is from step %d", got)
		}
		s.exit(s.srun("train"), 17)
		s.exitScript(17)
		if isSkipped := slices.ContainsFunc(s.m.s.Ledger(s.job), (*apiv1.Checkpoint).GetSkipped); isSkipped != hadNodeError {
			t.Errorf("a node's error: %v; skipped: %v\n%s", hadNodeError, isSkipped, text(s.attempt()))
		}
	}
}

func TestADrillNeitherOverrulesAReleaseNorLetsTheNextTrainingRun(t *testing.T) {
	drill := func() (*scriptRun, *apiv1.Step) {
		s := startScript(t, level.Policies, withPolicy(nil))
		step := s.srun("pretrain")
		s.logSteps(1, 2)
		s.save("/out", 100)
		s.mustRestart(s.job, &apiv1.RestartRequest{Drill: apiv1.Drill_KIND_CRASH})
		s.exit(step, 137)
		return s, step
	}
	s, _ := drill()
	s.failAndBegin()
	if s.logSteps(41); !s.isHeld() {
		t.Fatal("a program that seems to start over runs on")
	}
	s.tell(&logv1.AttemptReaped{})
	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{JobIds: []uint32{s.job}, Change: &apiv1.UpdateJobRequest_Hold{}}})
	s.begin()
	if s.logSteps(41); s.hasEnded() {
		t.Errorf("the release has not won: %s", text(s.attempt()))
	}

	for next, isEnded := range map[string]bool{"sft": true, "pretrain": false} {
		s, step := drill()
		spec := &apiv1.StepSpec{Name: next, Args: []string{next}, WorkDir: "/home", Resources: step.Spec.Resources}
		if s.must(alice, &logv1.CreateStep{JobId: s.job, Spec: spec}); s.hasEnded() != isEnded {
			t.Errorf("before %s: %s", next, text(s.attempt()))
		}
	}
}
