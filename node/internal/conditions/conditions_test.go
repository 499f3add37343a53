package conditions

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/procstat/procstattest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAProcessThatCannotBeKilledKeepsOnlyItsDevicesAndOnlyWhileItExists(t *testing.T) {
	sleeper := exec.Command("sleep", "1000")
	if err := sleeper.Start(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "stuck")
	if err := os.WriteFile(path, []byte(`[{"step":"7.0","pid":`+strconv.Itoa(sleeper.Process.Pid)+`,"name":"python","waits":"nv_wait","gpus":[2]},`+
		`{"step":"6.0","pid":`+strconv.Itoa(sleeper.Process.Pid)+`,"start":1,"gpus":[1]}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	l := stuckList{path: path}
	l.load()
	c := l.check()
	if c == nil || c.Code != codeStuck || len(c.GpuMask) != 1 || c.GpuMask[0] != 2 || !strings.Contains(c.Reason, "nv_wait") || strings.Contains(c.Reason, "6.0") {
		t.Errorf("%v", c) // the second is another process with the same number
	}
	_, _ = sleeper.Process.Kill(), sleeper.Wait()
	if c := l.check(); c != nil {
		t.Errorf("it is gone: %v", c)
	}
}

func TestAClockIsWrongOnlyIfSeveralAnswersSaySo(t *testing.T) {
	var s SelfCheck
	now := time.Unix(1_000_000, 0)
	for i := range skewedResponses {
		if c := s.checkClock(); c != nil {
			t.Fatalf("after %d answers: %v", i, c)
		}
		s.ObserveClock(now.Add(2*maxClockSkew), now)
	}
	if c := s.checkClock(); c == nil || c.Severity != Degraded {
		t.Errorf("%v", c)
	}
	s.ObserveClock(now, now)
	if c := s.checkClock(); c != nil {
		t.Errorf("it is right again: %v", c)
	}
}

func TestASetNotifiesOfChangesOnlyAndKeepsSince(t *testing.T) {
	changes := 0
	set := NewSet(func() { changes++ }, slog.New(slog.DiscardHandler))
	failure := func(since int64) []*apiv1.Condition {
		return []*apiv1.Condition{{Code: "X", Severity: Failed, Since: &timestamppb.Timestamp{Seconds: since}}}
	}
	set.Replace("a", failure(1))
	set.Replace("a", failure(2))
	list, complete := set.List("a", "b")
	if changes != 1 || complete || len(list) != 1 || list[0].Since.Seconds != 1 || !set.HasFailure("a") {
		t.Errorf("%d changes, complete %t, conditions %v", changes, complete, list)
	}
	set.Replace("b", nil)
	set.Preset("c", []*apiv1.Condition{{Code: "EXPIRED", Expires: &timestamppb.Timestamp{Seconds: 1}}})
	if list, complete := set.List("a", "b"); changes != 2 || !complete || len(list) != 1 {
		t.Errorf("%d changes, complete %t, conditions %v", changes, complete, list)
	}
}

func TestARetestRunsOnceForEachSeriesOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		retest, runs := NewRetest(), 0
		check := func(context.Context) bool {
			if retest.Done() {
				t.Error("done before the checks have run")
			}
			runs++
			return true
		}
		go retest.Run(t.Context(), check, func() {})
		for i, c := range []struct {
			wanted bool
			runs   int
		}{{true, 1}, {true, 1}, {false, 1}, {true, 2}} {
			retest.SetWanted(c.wanted)
			synctest.Wait()
			if runs != c.runs || retest.Done() != c.wanted {
				t.Errorf("after response %d: %d runs, done %t", i, runs, retest.Done())
			}
		}
	})
}

// An adopted step can end with unkillable processes before the agent has joined and Run has started.
func TestAProcessThatGetsStuckBeforeRunDoesNotDisplaceTheRecordedOnes(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	cfg := SelfCheckConfig{Dir: t.TempDir(), Set: NewSet(func() {}, log), Log: log}
	NewSelfCheck(cfg).AddStuck([]StuckProcess{{PID: uint32(os.Getpid()), GPUs: []uint64{0b01}}})
	restarted := NewSelfCheck(cfg)
	restarted.AddStuck([]StuckProcess{{PID: uint32(os.Getppid()), GPUs: []uint64{0b10}}})
	if c := restarted.stuck.check(); !slices.Equal(c.GetGpuMask(), []uint64{0b11}) {
		t.Errorf("both GPUs must stay out of service: %v", c)
	}
}

func TestDevicesStayFailedUntilTheLastThreadExits(t *testing.T) {
	child := procstattest.StartWithoutFirstThread(t)
	list := stuckList{processes: []StuckProcess{{PID: uint32(child.Pid), GPUs: []uint64{0b10}}}}
	if condition := list.check(); !slices.Equal(condition.GetGpuMask(), []uint64{0b10}) {
		t.Errorf("with threads left: %v", condition)
	}
	if err := child.Kill(); err != nil {
		t.Fatal(err)
	}
	if _, err := child.Wait(); err != nil {
		t.Fatal(err)
	}
	if condition := list.check(); condition != nil {
		t.Errorf("after the last thread: %v", condition)
	}
}

func TestAHungDirectoryIsAFailureUntilItAnswers(t *testing.T) {
	dir, changed := t.TempDir(), make(chan bool, 2)
	probe := filepath.Join(dir, "probe")
	if err := syscall.Mkfifo(probe, 0o600); err != nil { // a writer waits for a reader
		t.Fatal(err)
	}
	set := NewSet(func() { changed <- true }, slog.New(slog.DiscardHandler))
	s := NewSelfCheck(SelfCheckConfig{Dir: dir, Set: set})
	s.hungAfter = time.Millisecond
	go s.Check()
	select {
	case <-changed:
	case <-time.After(time.Minute):
	}
	if found, _ := set.Of(OwnerAgent); !set.HasFailure(OwnerAgent) || found[0].Code != codeHung {
		t.Fatalf("the conditions are %v", found)
	}
	if _, err := os.ReadFile(probe); err != nil {
		t.Fatal(err)
	}
	if <-changed; set.HasFailure(OwnerAgent) {
		t.Error("the failure outlasts the hang")
	}
}
