package supervise_test

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// witnessed is a plan that stops itself soon, and asks a script before; "$1" is the directory of the test.
func witnessed(t *testing.T, left time.Duration, script string, tasks ...string) (plan *supervisorv1.StepPlan, dir string) {
	t.Helper()
	dir = t.TempDir()
	plan = shell(tasks...)
	boot, err := run.BootID()
	if err != nil {
		t.Fatal(err)
	}
	plan.StopsItself, plan.BootId, plan.DeadlineBootNs = true, boot, run.BootNow()+int64(left)
	plan.Witness = &supervisorv1.Witness{Command: []string{"/bin/sh", "-c", script, "witness", dir}, BeforeMs: uint32(left / time.Millisecond / 2), TimeoutMs: 5000}
	return plan, dir
}

// startWitnessed starts a witnessed step that sleeps, well before its witness is due.
func startWitnessed(t *testing.T, left time.Duration, script string) (s *step, plan *supervisorv1.StepPlan, dir string) {
	t.Helper()
	s, plan = startAheadOfDeadline(t, left, func(lead time.Duration) (plan *supervisorv1.StepPlan) {
		plan, dir = witnessed(t, lead, script, "echo ready; exec sleep 1000")
		return plan
	})
	return s, plan, dir
}

func has(dir, name string) func() bool {
	return func() bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil }
}

func TestAStepGoesOnIfItsWitnessFindsALaterDeadline(t *testing.T) {
	later := run.BootNow() + int64(time.Hour)
	s, plan, dir := startWitnessed(t, 2*time.Second, fmt.Sprintf("touch $1/asked; echo %d", later))
	state := s.await("the later deadline", func(x *supervisorv1.StepState) bool { return x.GetWitnessedBootNs() != 0 })
	if !has(dir, "asked")() || state.GetWitnessedBootNs() != later || state.GetPhase() != supervisorv1.Phase_PHASE_RUNNING {
		t.Errorf("state %v", state)
	}
	eventually(t, "the first deadline has passed", func() bool { return run.BootNow() > plan.GetDeadlineBootNs()+int64(50*time.Millisecond) })
	if err := s.Ping(bound(t)); err != nil || s.State().GetPhase() != supervisorv1.Phase_PHASE_RUNNING {
		t.Errorf("after the first deadline: %v, %v", err, s.State())
	}
}

func TestAStepEndsAtItsDeadlineWhateverElseTheWitnessSays(t *testing.T) {
	for what, script := range map[string]string{
		"fails":                      "echo 9999999999999999; exit 1",
		"says nothing":               "true",
		"says no number":             "echo soon",
		"is killed":                  "echo 9999999999999999; kill -9 $$",
		"does not end":               "exec sleep 1000",
		"says an earlier one":        "echo 5",
		"leaves a child that writes": "sleep 1000 & exit 1",
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			s, plan, _ := startWitnessed(t, time.Second, script)
			state := s.ended()
			wantExit(t, state, 0, "0:9")
			if !state.GetDeadline() || state.GetEndBootNs() < plan.GetDeadlineBootNs() {
				t.Errorf("state %v, deadline %d", state, plan.GetDeadlineBootNs())
			}
		})
	}
}

// The witness is no process of the step: neither do the user's signals reach it, nor does a step wait for it.
func TestAWitnessIsApartFromTheStep(t *testing.T) {
	plan, dir := witnessed(t, 10*time.Second, "trap 'touch $1/hit' USR1; touch $1/asked; while :; do sleep 0.01; done",
		"trap 'exit 6' USR1; echo ready; while :; do sleep 0.01; done")
	plan.Witness.BeforeMs = 9999
	s := launch(t, normal, plan)
	s.start()
	s.ready()
	eventually(t, "the witness is asked", has(dir, "asked"))
	if _, err := s.Deliver(bound(t), &supervisorv1.Signal{Ordinal: 1, Signal: uint32(unix.SIGUSR1), Tree: true}); err != nil {
		t.Fatal(err)
	}
	state := s.ended()
	wantExit(t, state, 0, "6:0")
	if has(dir, "hit")() {
		t.Error("the user's signal reached the witness")
	}
	if took := time.Duration(state.GetEndBootNs() - state.GetStartBootNs()); took > 5*time.Second {
		waketest.MissedBound(t, "the step waited for its witness: %v", took)
	}
}

func TestAnAgentThatMovesTheDeadlineKeepsTheWitnessAway(t *testing.T) {
	s, plan, dir := startWitnessed(t, 2*time.Second, "touch $1/asked")
	if _, err := s.Extend(bound(t), run.BootNow()+int64(time.Hour)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the first deadline has passed", func() bool { return run.BootNow() > plan.GetDeadlineBootNs() })
	if has(dir, "asked")() {
		t.Error("it was asked")
	}
}

// hearAlive connects to the port at which a supervisor says that its step is alive.
func hearAlive(port uint32) string {
	conn, err := net.DialTimeout("tcp", fmt.Sprint("127.0.0.1:", port), time.Minute)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	line, _ := bufio.NewReader(conn).ReadString('\n')
	return line
}

func TestAStepIsSaidToBeAliveWhileItHasTasks(t *testing.T) {
	plan := shell("read line")
	plan.Tasks[0].StdinPath = ""
	plan.AnswersAlive, plan.AliveListen = true, "127.0.0.1"
	s := launch(t, normal, plan)
	port := s.phase(supervisorv1.Phase_PHASE_PREPARED).GetAlivePort()
	if port == 0 {
		t.Fatal("it has no port")
	}
	s.start()
	for range 3 {
		if got := hearAlive(port); got != "alive 17.1.0\n" {
			t.Errorf("it said %q", got)
		}
	}
	if _, err := s.Input(bound(t), 0, []byte("go\n"), true); err != nil {
		t.Fatal(err)
	}
	if state := s.ended(); state.GetAlivePort() != 0 {
		t.Errorf("at the end the port is still told: %v", state)
	}
	if got := hearAlive(port); !strings.Contains(got, "refused") {
		t.Errorf("after the end it said %q", got)
	}
}
