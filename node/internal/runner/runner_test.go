package runner

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/muster-hpc/muster/node/lease/handover"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// logLines collects the lines of a log.
type logLines []string

func (l *logLines) Write(line []byte) (int, error) {
	*l = append(*l, string(line))
	return len(line), nil
}

func (l logLines) lines(text string) []string {
	return slices.DeleteFunc(slices.Clone(l), func(line string) bool { return !strings.Contains(line, text) })
}

func newRunner(dir string, log *logLines, now func() time.Duration) *Runner {
	cfg := &Config{Log: slog.New(slog.NewTextHandler(log, nil)), Now: now, Handover: new(handover.Handover)}
	return New(cfg, Step{Order: &nodev1.DesiredAttempt{Steps: []*nodev1.DesiredStep{{}}}, Dir: dir}, nil)
}

// TestAStepThatWasOverInTimeRaisesNoAlarm: the force may come between the result and its report.
func TestAStepThatWasOverInTimeRaisesNoAlarm(t *testing.T) {
	for _, result := range []bool{true, false} {
		j, dir := new(logLines), t.TempDir()
		if result {
			if err := run.WriteResult(dir, &supervisorv1.StepState{Phase: supervisorv1.Phase_PHASE_ENDED}); err != nil {
				t.Fatal(err)
			}
		}
		r := newRunner(dir, j, func() time.Duration { return time.Hour })
		r.forceEnd()
		r.Stop()
		if errs, warns := j.lines("level=ERROR"), j.lines("level=WARN"); len(errs) > 0 || (len(warns) == 0) != result {
			t.Errorf("with a result (%v) it said %q %q", result, errs, warns)
		}
	}
}

func TestAStepWhoseEndIsHeldUpIsToldOnceAMinute(t *testing.T) {
	j, clock := new(logLines), time.Hour
	r := newRunner("", j, func() time.Duration { return clock })
	running := &supervisorv1.StepState{Phase: supervisorv1.Phase_PHASE_RUNNING, Sentence: "The working directory cannot be entered."}
	r.logState(running)
	r.logState(&supervisorv1.StepState{Phase: supervisorv1.Phase_PHASE_ENDING, Sentence: running.Sentence})
	if said := j.lines("not over"); len(said) > 0 {
		t.Errorf("what is for the user was told: %q", said)
	}
	full := &supervisorv1.StepState{Phase: supervisorv1.Phase_PHASE_ENDING, Sentence: "The result cannot be written (no space)."}
	for range 121 {
		r.logState(full)
		clock += time.Second
	}
	if said := j.lines("The result cannot be written"); len(said) != 3 {
		t.Errorf("in two minutes it was told %d times: %q", len(said), said)
	}
}

func TestTheCauseOfAnEndComesFromTheOrdersCodes(t *testing.T) {
	const drain = " notice{cause:NOTICE_CAUSE_DRAIN}"
	for text, want := range map[string]string{
		"":                               "OTHER",
		"end_class:FAILURE_CLASS_LAUNCH": "OTHER",
		"end_class:FAILURE_CLASS_CANCELLED" + drain:     "CANCELLED",
		"end_class:FAILURE_CLASS_REQUEUED":              "REQUEUED",
		"end_class:FAILURE_CLASS_TIME_LIMIT":            "TIME_LIMIT",
		"end_class:FAILURE_CLASS_HARDWARE":              "NODE_FAILURE",
		"end_class:FAILURE_CLASS_CONTROL_PLANE":         "NODE_FAILURE",
		"end_class:FAILURE_CLASS_PREEMPTION":            "OTHER",
		"end_class:FAILURE_CLASS_PREEMPTION" + drain:    "DRAIN",
		"steps{step{final_state:STEP_STATE_TIMEOUT}}":   "TIME_LIMIT",
		"steps{step{final_state:STEP_STATE_NODE_FAIL}}": "NODE_FAILURE",
		"steps{step{final_state:STEP_STATE_CANCELLED}}": "UNSPECIFIED",
	} {
		action := reconcile.Action{Order: &nodev1.DesiredAttempt{}, Sentence: "node n2 has a message of a later release"}
		if err := prototext.Unmarshal([]byte(text), action.Order); err != nil {
			t.Fatal(err)
		}
		if steps := action.Order.Steps; len(steps) > 0 {
			action.StepOrder = steps[0]
		}
		if got := EndOf(action, nil).Cause.String(); got != "END_CAUSE_"+want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestTheLineBetweenAttemptsNamesNoUnknownStep(t *testing.T) {
	for _, isFound := range []bool{false, true} {
		line := restartLine(&nodev1.DesiredAttempt{Resume: &apiv1.ResumePoint{Path: "/last.pt", Found: isFound}})
		if !strings.HasSuffix(line, " /last.pt") {
			t.Error(line)
		}
	}
}
