package supervise_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// stubborn ignores TERM, in all its processes.
const stubborn = "trap '' TERM; (setsid sleep 1000 &); echo ready; while :; do sleep 1000; done"

// selfStopping makes a plan of a step that stops itself.
func selfStopping(t *testing.T, deadline time.Duration, scripts ...string) *supervisorv1.StepPlan {
	plan := shell(scripts...)
	id, err := run.BootID()
	if err != nil {
		t.Fatal(err)
	}
	plan.StopsItself, plan.BootId, plan.DeadlineBootNs = true, id, run.BootNow()+int64(deadline)
	return plan
}

// startAheadOfDeadline starts the step of a plan whose deadline lies at least lead ahead, and waits until its task is ready.
// If that takes more than a quarter of the lead, the machine is busy, and it starts over with a longer lead.
func startAheadOfDeadline(t *testing.T, lead time.Duration, newPlan func(lead time.Duration) *supervisorv1.StepPlan) (*step, *supervisorv1.StepPlan) {
	t.Helper()
	const longestLead = 8 * time.Second // The tests wait 20 s for a step's end.
	for ; ; lead = min(2*lead, longestLead) {
		began, plan := time.Now(), newPlan(lead)
		s := launch(t, normal, plan)
		_, err := s.Begin(bound(t), &supervisorv1.Start{})
		isReady := func() bool { return strings.Contains(s.file("out.0"), "ready") }
		isLate := func() bool { return lead < longestLead && time.Since(began) > lead/4 }
		if err != nil && !isLate() {
			t.Fatal(err)
		}
		eventually(t, "the task is ready", func() bool { return isLate() || isReady() })
		if !isLate() {
			return s, plan
		}
	}
}

func TestLeaseDeadlineKillsTheTreeAtOnce(t *testing.T) {
	plan := selfStopping(t, 30*time.Second, stubborn)
	plan.KillGraceMs = 600_000
	s := launch(t, normal, plan)
	s.start()
	s.ready()
	// A later deadline counts, also while the step is being ended; an earlier one does not move it back.
	deadline := plan.DeadlineBootNs + int64(time.Second)
	for _, d := range []int64{deadline, 1} {
		if _, err := s.Extend(bound(t), d); err != nil {
			t.Fatal(err)
		}
	}
	if s.State().GetPhase() != supervisorv1.Phase_PHASE_RUNNING {
		t.Fatalf("an earlier deadline ended the step: %v", s.State())
	}
	_ = s.Close()

	s, plan = startAheadOfDeadline(t, 700*time.Millisecond, func(lead time.Duration) *supervisorv1.StepPlan {
		plan := selfStopping(t, lead, stubborn)
		plan.KillGraceMs = 600_000
		return plan
	})
	if _, err := s.End(bound(t), &supervisorv1.Terminate{GraceMs: 3_600_000}); err != nil {
		t.Fatal(err)
	}
	state := s.ended()
	// Safety depends on this bound, so it is final.
	if late := time.Duration(state.GetEndBootNs() - plan.DeadlineBootNs); late < 0 || late > 5*time.Second {
		t.Errorf("the end came %v after the deadline", late)
	}
	wantExit(t, state, 0, "0:9")
	if !state.GetDeadline() || state.GetTimeLimit() || !strings.Contains(state.GetSentence(), "lease deadline") {
		t.Errorf("state %v", state)
	}
}

func TestExtendedDeadlineKeepsTheStep(t *testing.T) {
	plan := selfStopping(t, 300*time.Millisecond, "echo ready; exec sleep 1000")
	s := launch(t, normal, plan)
	if _, err := s.Extend(bound(t), run.BootNow()+int64(time.Hour)); err != nil {
		t.Fatal(err)
	}
	s.start()
	// The step lives past its first deadline: a signal that it answers only after it proves that.
	eventually(t, "the first deadline passed", func() bool { return run.BootNow() > plan.DeadlineBootNs+int64(50*time.Millisecond) })
	state, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 1, Signal: uint32(unix.SIGCONT)})
	if err != nil || state.GetPhase() != supervisorv1.Phase_PHASE_RUNNING || state.GetDeadline() {
		t.Errorf("state %v, error %v", state, err)
	}
}

func TestStoppedSupervisorActsOnItsDeadlineWhenItResumes(t *testing.T) {
	s, plan := startAheadOfDeadline(t, 500*time.Millisecond, func(lead time.Duration) *supervisorv1.StepPlan {
		return selfStopping(t, lead, stubborn)
	})
	pid := int(s.State().GetPid())
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the deadline passed", func() bool { return run.BootNow() > plan.DeadlineBootNs })
	// What is asked meanwhile comes too late.
	answered := make(chan *supervisorv1.StepState, 1)
	go func() {
		state, _ := s.Extend(bound(t), run.BootNow()+int64(time.Hour))
		answered <- state
	}()
	if err := unix.Kill(pid, unix.SIGCONT); err != nil {
		t.Fatal(err)
	}
	resumed := run.BootNow()
	state := s.ended()
	// Safety depends on this bound, so it is final.
	if took := time.Duration(state.GetEndBootNs() - resumed); !state.GetDeadline() || took > 5*time.Second {
		t.Errorf("%v after it resumed: %v", took, state)
	}
	<-answered
}

func TestStartOfASelfStoppingStepNeedsADeadlineAhead(t *testing.T) {
	plan := selfStopping(t, time.Hour, "echo ran")
	plan.BootId = "another boot"
	s := launch(t, normal, plan)
	if _, err := s.Begin(bound(t), &supervisorv1.Start{}); !refused(err, "LEASE") {
		t.Errorf("a start with the deadline of another boot: %v", err)
	}
	if _, err := s.Extend(bound(t), run.BootNow()+int64(time.Hour)); err != nil {
		t.Fatal(err)
	}
	s.start()
	wantExit(t, s.ended(), 0, "0:0")

	s = launch(t, normal, selfStopping(t, -time.Second, "echo ran"))
	if state := s.ended(); !state.GetDeadline() || s.file("out.0") != "" {
		t.Errorf("state %v, output %q", state, s.file("out.0"))
	}
}

func TestTimeLimitGivesGraceThenKills(t *testing.T) {
	plan := shell("trap 'echo term; exit 12' TERM; echo ready; while :; do sleep 0.01; done", stubborn)
	plan.TimeLimitMs, plan.KillGraceMs = 300, 400
	s := launch(t, normal, plan)
	s.start()
	state := s.ended()
	took := time.Duration(run.BootNow() - state.GetStartBootNs())
	if took < 690*time.Millisecond || took > 5*time.Second {
		t.Errorf("it took %v from the start, want 300 ms and 400 ms of grace", took)
	}
	wantExit(t, state, 0, "12:0")
	wantExit(t, state, 1, "0:9")
	if !state.GetTimeLimit() || !state.GetTasks()[1].GetExit().GetEndedBySupervisor() {
		t.Errorf("state %v", state)
	}
	if got := s.file("err.0"); !strings.Contains(got, "*** STEP 17.0 ON n1 CANCELLED AT ") || !strings.Contains(got, " DUE TO TIME LIMIT ***\n") {
		t.Errorf("stderr %q", got)
	}
}

func TestTimeLimitCanBeChanged(t *testing.T) {
	plan := shell("echo ready; exec sleep 1000")
	plan.TimeLimitMs = 3_600_000
	s := launch(t, normal, plan)
	s.start()
	if _, err := s.SetTiming(bound(t), 50*time.Millisecond, nil); err != nil {
		t.Fatal(err)
	}
	state := s.ended()
	wantExit(t, state, 0, "0:15")
	if !state.GetTimeLimit() {
		t.Errorf("state %v", state)
	}
}

func TestAWarningIsNotPrintedAsAnError(t *testing.T) {
	s := launch(t, normal, shell(stubborn))
	s.start()
	s.ready()
	for i, text := range []string{"muster: warning: slow", "hello"} {
		if _, err := s.Notify(bound(t), uint32(i+1), text); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "both are printed", func() bool { return s.file("err.0") == "muster: warning: slow\nslurmstepd-n1: error: hello\n" })
}

func TestSecondTerminateShortensTheGrace(t *testing.T) {
	s := launch(t, normal, shell(stubborn))
	s.start()
	s.ready()
	began := time.Now()
	for _, grace := range []time.Duration{time.Hour, 100 * time.Millisecond, time.Hour} {
		if _, err := s.End(bound(t), &supervisorv1.Terminate{GraceMs: uint32(grace.Milliseconds()), Sentence: "once"}); err != nil {
			t.Fatal(err)
		}
	}
	wantExit(t, s.ended(), 0, "0:9")
	if took := time.Since(began); took < 100*time.Millisecond {
		t.Errorf("it took %v", took)
	} else if took > 10*time.Second {
		waketest.MissedBound(t, "it took %v", took)
	}
	if got := s.file("err.0"); got != "slurmstepd-n1: error: once\n" {
		t.Errorf("stderr %q", got)
	}
}

func TestStoppedTaskTakesTERM(t *testing.T) {
	s := launch(t, normal, shell("trap 'exit 9' TERM; echo ready; kill -STOP $$; while :; do sleep 0.01; done"))
	s.start()
	s.ready()
	if _, err := s.End(bound(t), &supervisorv1.Terminate{GraceMs: 60_000}); err != nil {
		t.Fatal(err)
	}
	wantExit(t, s.ended(), 0, "9:0")
}

func TestSignalsAreDeliveredOnce(t *testing.T) {
	count := "trap 'n=$((n+1)); echo $n' USR1; trap 'exit $n' USR2; echo ready; while :; do sleep 0.01; done"
	s := launch(t, normal, shell(count))
	s.start()
	s.ready()
	for range 2 { // The second comes when the first was taken, so that they could not merge.
		if _, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 1, Signal: uint32(unix.SIGUSR1)}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the signal was seen", func() bool { return strings.Contains(s.file("out.0"), "1\n") })
	}
	if _, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 2, Signal: 65}); !refused(err, "INVALID") {
		t.Errorf("signal 65: %v", err)
	}
	if _, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 2, Signal: uint32(unix.SIGUSR2)}); err != nil {
		t.Fatal(err)
	}
	state := s.ended()
	wantExit(t, state, 0, "1:0")
	if state.GetSignalsDelivered() != 2 {
		t.Errorf("state %v", state)
	}
}

func TestTreeSignalReachesDescendantsAndPlainOneDoesNot(t *testing.T) {
	s := launch(t, normal, shell("trap : USR1; setsid sh -c 'trap \"echo child; exit\" USR1; echo ready; while :; do sleep 0.01; done'; exit 0"))
	s.start()
	s.ready()
	if _, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 1, Signal: uint32(unix.SIGUSR1)}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 2, Signal: uint32(unix.SIGUSR1), Tree: true}); err != nil {
		t.Fatal(err)
	}
	wantExit(t, s.ended(), 0, "0:0")
	if got := s.file("out.0"); got != "ready\nchild\n" {
		t.Errorf("output %q", got)
	}
}

func TestBadExitEndsTheOthersOnlyIfAsked(t *testing.T) {
	scripts := []string{"exit 3", "exec sleep 0.3"}
	s := launch(t, normal, shell(scripts...))
	s.start()
	wantExit(t, s.ended(), 1, "0:0")

	plan := shell("exit 3", "exec sleep 1000")
	plan.KillOnBadExit = true
	s = launch(t, normal, plan)
	s.start()
	state := s.ended()
	wantExit(t, state, 0, "3:0")
	wantExit(t, state, 1, "0:15")
	if state.GetTasks()[0].GetExit().GetEndedBySupervisor() || !state.GetTasks()[1].GetExit().GetEndedBySupervisor() {
		t.Errorf("state %v", state)
	}
}

func TestForkingProcessesDoNotEscapeKILL(t *testing.T) {
	// Processes, in sessions of their own, that go on in a new process all the time.
	hop := filepath.Join(t.TempDir(), "hop")
	if err := os.WriteFile(hop, []byte("#!/bin/sh\necho hop\n\"$0\" &\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	s := launch(t, normal, shell("for i in 1 2 3 4 5 6 7 8; do setsid "+hop+" & done; exec sleep 1000"))
	s.start()
	eventually(t, "all of them go on", func() bool { return strings.Count(s.file("out.0"), "hop") > 50 })
	if _, err := s.End(bound(t), &supervisorv1.Terminate{}); err != nil {
		t.Fatal(err)
	}
	wantExit(t, s.ended(), 0, "0:9")
	if n, err := run.KillLeftovers(bound(t), s.cookie); n != 0 || err != nil {
		t.Errorf("%d processes left, error %v", n, err)
	}
}

func TestTheOrderToEndIsSaidInSlurmsWords(t *testing.T) {
	for sentence, want := range map[string]string{
		"cancelled by root":                       " *** STEP 17.0 ON n1 CANCELLED AT ????-??-??T??:??:?? ***\n",
		"requeued by root":                        " DUE TO JOB REQUEUE ***\n",
		"node n2 was lost: not heard of for 1m0s": " DUE TO NODE FAILURE ***\n",
		"node n2 was booted anew":                 " DUE TO NODE FAILURE ***\n",
		"node n2 is drained: new fans":            " DUE TO PREEMPTION ***\n",
		"another node took the place of this one": "slurmstepd-n1: error: another node took the place of this one\n",
	} {
		s := launch(t, normal, shell("sleep 60"))
		s.start()
		if _, err := s.End(bound(t), &supervisorv1.Terminate{Sentence: sentence}); err != nil {
			t.Fatal(err)
		}
		s.ended()
		got := regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d`).ReplaceAllString(s.file("err.0"), "????-??-??T??:??:??")
		if !strings.HasSuffix(got, want) {
			t.Errorf("%q is told as %q", sentence, got)
		}
	}
}

func TestTheCauseOfAnEndSelectsItsLineWhateverTheWording(t *testing.T) {
	const message = "node n2 has a message of a later release"
	for cause, want := range map[supervisorv1.EndCause]string{
		supervisorv1.EndCause_END_CAUSE_CANCELLED:    `\d \*\*\*`,
		supervisorv1.EndCause_END_CAUSE_REQUEUED:     `DUE TO JOB REQUEUE \*\*\*`,
		supervisorv1.EndCause_END_CAUSE_TIME_LIMIT:   `DUE TO TIME LIMIT \*\*\*`,
		supervisorv1.EndCause_END_CAUSE_NODE_FAILURE: `DUE TO NODE FAILURE \*\*\*`,
		supervisorv1.EndCause_END_CAUSE_DRAIN:        `DUE TO PREEMPTION \*\*\*`,
		supervisorv1.EndCause_END_CAUSE_OTHER:        message,
	} {
		s := launch(t, normal, shell("sleep 60"))
		s.start()
		order := &supervisorv1.Terminate{Cause: cause, Sentence: message, Preempted: cause == supervisorv1.EndCause_END_CAUSE_DRAIN}
		if _, err := s.End(bound(t), order); err != nil {
			t.Fatal(err)
		}
		s.ended()
		if got := s.file("err.0"); !regexp.MustCompile(`^slurmstepd.*` + want + `\n$`).MatchString(got) {
			t.Errorf("%v is told as %q", cause, got)
		}
	}
}
