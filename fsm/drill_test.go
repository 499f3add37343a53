package fsm

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var crashDrill = &apiv1.RestartRequest{Drill: apiv1.Drill_KIND_CRASH}

// startDrilled returns a job that has saved step 100, and has then had a drill.
func startDrilled(t *testing.T, kind apiv1.Drill_Kind, rules ...*apiv1.RecoveryRule) *scriptRun {
	s := startScript(t, level.Drills, func(spec *apiv1.JobSpec) { spec.Requeue, spec.Recovery.Rules = true, rules })
	s.logSteps(1, 2)
	s.save("/out", 100)
	s.mustRestart(s.job, &apiv1.RestartRequest{Drill: kind})
	return s
}

func (s *scriptRun) expectFreeRestart() {
	s.t.Helper()
	a, status := s.attempt(), s.status(s.job)
	isCounted := status.StalledRestarts+diagnosis.UsedTries(status, classUserCode) > 0
	namesNode := len(a.Diagnosis.GetEvidence())+len(s.m.s.Node(1).Faults) > 0
	if a.Action != actionInPlace || status.State != jobPending || status.Held != 0 || isCounted || namesNode {
		s.t.Fatalf("after the drill:\n%s\n%s", text(a), text(status))
	}
}

func TestDrillsUseNoBudgetAndTheNextCrashDoes(t *testing.T) {
	s := startDrilled(t, apiv1.Drill_KIND_CRASH)
	for range 6 {
		s.exitScript(137)
		s.expectFreeRestart()
		s.begin()
		s.mustRestart(s.job, crashDrill)
	}
	s.failAndBegin()
	if a := s.exitScript(1); a.Failure != classUserCode || s.status(s.job).StalledRestarts != 1 {
		t.Errorf("a real crash did not count: %s", text(a))
	}
}

func TestADrillRestartsAJobThatARealCrashWouldLose(t *testing.T) {
	expectNo := func(s *scriptRun, want string) {
		t.Helper()
		s.expectFreeRestart()
		if c := s.attempt().Drill.Crash; c.GetAnswer() != apiv1.ProtectionCheck_ANSWER_NO || !strings.Contains(c.Remedy, want) {
			t.Errorf("the answer is %s, want a no with %q", text(c), want)
		}
	}
	s := startDrilled(t, apiv1.Drill_KIND_CRASH)
	s.exitScript(0)
	expectNo(s, "pipefail")

	s = startDrilled(t, apiv1.Drill_KIND_CRASH, &apiv1.RecoveryRule{Failure: classUserCode, Action: actionFail})
	s.exitScript(137)
	expectNo(s, "--on-failure")

	s = startDrilled(t, apiv1.Drill_KIND_CRASH)
	for _, want := range []apiv1.AttemptState{attemptRunning, attemptEnding} {
		s.must(member, &logv1.ReviewAttempt{JobId: s.job, Attempt: 1})
		if s.attempt().State != want {
			t.Fatalf("the attempt is %v, want %v", s.attempt().State, want)
		}
		s.ms += drills.CrashWaitS * 1000
	}
	s.tell(&logv1.AttemptReaped{})
	expectNo(s, "--kill-on-bad-exit")
}

func TestAJobThatCannotStartAfterADrillIsHeldInsteadOfEnded(t *testing.T) {
	for _, code := range []uint32{0, 1} {
		for _, hasResumed := range []bool{false, true} {
			s := startDrilled(t, apiv1.Drill_KIND_CRASH, &apiv1.RecoveryRule{Failure: classUserCode, Action: actionFail})
			s.failAndBegin()
			if hasResumed {
				s.logSteps(101)
			}
			s.exitScript(code)
			status := s.status(s.job)
			if isHeld := status.State == jobPending && status.Held != 0; isHeld == hasResumed {
				t.Errorf("exit code %d, resumed %v: %s", code, hasResumed, text(status))
			}
		}
	}
}

func TestAJobThatRequeuesItselfInADrillKeepsItsNodes(t *testing.T) {
	s := startDrilled(t, apiv1.Drill_KIND_NOTICE)
	s.must(alice, &logv1.UpdateJobs{Request: &apiv1.UpdateJobRequest{
		JobIds: []uint32{s.job}, Attempt: 1, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true},
	}})
	s.tell(&logv1.AttemptReaped{})
	s.expectFreeRestart()
}

func TestANodeThatFailsDuringADrillIsBlamed(t *testing.T) {
	s := startDrilled(t, apiv1.Drill_KIND_CRASH)
	s.must(member, &logv1.EndAttempt{JobId: s.job, Fence: s.fence, Failure: classHardware, Sentence: "n1 is dead", FaultNode: 1})
	s.tell(&logv1.AttemptReaped{})
	if a := s.attempt(); a.Failure != classHardware || !records.IsBlamed(a, s.m.s.Node(1)) {
		t.Errorf("the failure was excused: %s", text(a))
	}
}

func TestADrillStopsOnlyAProgramThatStartsOver(t *testing.T) {
	beginSave := func(s *scriptRun, step uint64) {
		s.ms += 10_000
		c := s.savedNow("/out", step)
		c.Verdict, c.Bytes, c.ModifyTime = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL, 1, s.stamp()
		s.tell(&logv1.CheckpointSeen{Checkpoint: c})
	}
	for name, c := range map[string]struct {
		play   func(*scriptRun)
		isHeld bool
	}{
		"it prints step 1":           {func(s *scriptRun) { s.logSteps(1) }, true},
		"it saves step 10":           {func(s *scriptRun) { s.save("/out", 10) }, true},
		"it begins to save step 10":  {func(s *scriptRun) { beginSave(s, 10) }, true},
		"it begins to save step 110": {func(s *scriptRun) { beginSave(s, 110); s.save("/out", 110) }, false},
		"a failed start comes first": {func(s *scriptRun) { s.failAndBegin(); s.logSteps(1) }, true},
		"it prints step 101":         {func(s *scriptRun) { s.logSteps(101) }, false},
		"it saves step 110":          {func(s *scriptRun) { s.save("/out", 110) }, false},
		"the drill is over":          {func(s *scriptRun) { s.logSteps(101); s.failAndBegin(); s.logSteps(1) }, false},
	} {
		for _, kind := range []apiv1.Drill_Kind{apiv1.Drill_KIND_CRASH, apiv1.Drill_KIND_NOTICE} {
			s := startDrilled(t, kind)
			s.failAndBegin()
			s.reloadSnapshot()
			c.play(s)
			answer, isHeld := s.check().Attempt(s.job, 1).Drill.Resume, s.status(s.job).Held != 0
			if isHeld != c.isHeld || (answer.GetAnswer() == apiv1.ProtectionCheck_ANSWER_YES) == c.isHeld {
				t.Errorf("%s, %v: held is %v, and the answer is %s", name, kind, isHeld, text(answer))
			}
		}
	}
}

func TestAFixIsStoppedTooUntilItResumes(t *testing.T) {
	s := startDrilled(t, apiv1.Drill_KIND_CRASH)
	s.failAndBegin()
	for try := range 3 {
		if s.save("/out", 10); s.status(s.job).Held == 0 {
			t.Fatalf("try %d runs on", try)
		}
		s.tell(&logv1.AttemptReaped{})
		s.mustRestart(s.job, &apiv1.RestartRequest{Arguments: &apiv1.ScriptArguments{Args: []string{"--resume"}}})
		s.begin()
	}
	if s.logSteps(101); s.attempt().State != attemptRunning {
		t.Errorf("it has resumed, and is stopped: %s", text(s.attempt()))
	}
}

func TestADrillNeedsTheOwnerACheckpointAndAnUndisturbedAttempt(t *testing.T) {
	s := startScript(t, level.Drills, func(spec *apiv1.JobSpec) { spec.Requeue = true })
	expect := func(who *apiv1.Principal, r *apiv1.RestartRequest, want string) {
		t.Helper()
		if got := s.restartAs(who, s.job, r); got != want {
			t.Errorf("the refusal is %q, want %q", got, want)
		}
	}
	expect(alice, crashDrill, "RECOVERY_INVALID")
	s.save("/out", 100)
	expect(root, crashDrill, "PERMISSION_DENIED")
	expect(alice, &apiv1.RestartRequest{Drill: apiv1.Drill_KIND_CRASH, Reason: "and more"}, "SPEC_INVALID")
	expect(alice, crashDrill, "")
	expect(alice, crashDrill, "JOB_NOT_RUNNING")
}
