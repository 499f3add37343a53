package jobtrace

import (
	"bytes"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

const (
	submitSpan = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
	otherSpan  = "00-11111111111111111111111111111111-2222222222222222-01"
)

func tracedJob(id uint32) *apiv1.Job {
	return &apiv1.Job{Id: id, Spec: &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_BATCH}, Status: &apiv1.JobStatus{},
		Trace: &apiv1.TraceContext{Traceparent: submitSpan, Recorded: true}}
}

func TestIDsStayTheSameBetweenVersions(t *testing.T) {
	got := AttemptOf(tracedJob(7), 2).StepOf(&apiv1.Step{Id: 3}).Launch.String()
	if want := "00-439ccf042b2d3b6513684ca545844eaa-9f5c7f038c1aba93-01"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestJobsAttemptsAndStepsHaveDistinctSpansAndEachRecoveryItsOwnTrace(t *testing.T) {
	spans, traces := map[tracecontext.SpanID]bool{}, map[tracecontext.TraceID]bool{}
	for job := range uint32(2) {
		for number := uint32(1); number <= 3; number++ {
			a := AttemptOf(tracedJob(job+1), number)
			traces[a.Launch.Trace] = true
			fromOutside := &apiv1.Step{Id: 1, Trace: &apiv1.TraceContext{Traceparent: otherSpan}}
			for _, id := range []tracecontext.Context{a.Place, a.Launch, a.Run, a.StepOf(&apiv1.Step{}).Launch, a.StepOf(fromOutside).Launch} {
				spans[id.Span] = true
			}
		}
	}
	if len(spans) != 2*3*5 || len(traces) != 1+2*2 {
		t.Errorf("%d distinct spans in %d traces", len(spans), len(traces))
	}
}

func TestOnlyTheFirstElementsOfAnArrayAreRecorded(t *testing.T) {
	recorded := 0
	for index := 100; index <= 1000; index += 10 {
		job := tracedJob(uint32(index))
		job.Spec.Array, job.Status.ArrayIndexes = "100-1000:10", strconv.Itoa(index)
		a := AttemptOf(job, 1)
		if a.Recorded {
			recorded++
		} else if got := a.StepOf(&apiv1.Step{Id: BatchStep}).Launch.String(); got != submitSpan {
			t.Errorf("element %d gets the parent %q, which is not exported", index, got)
		}
	}
	if recorded != MaxElements {
		t.Errorf("%d elements are recorded", recorded)
	}
}

func TestStepsWithoutSpansPassTheirCallersContextOn(t *testing.T) {
	unsampled := strings.TrimSuffix(otherSpan, "1") + "0"
	passedOn := tracedJob(1)
	passedOn.Trace.Recorded = false
	for name, test := range map[string]struct {
		job          *apiv1.Job
		step         uint32
		caller, want string
	}{
		"beyond the bound":      {tracedJob(1), MaxSteps, otherSpan, otherSpan},
		"an unsampled caller":   {tracedJob(1), 0, unsampled, unsampled},
		"an unrecorded job":     {passedOn, 0, "", submitSpan},
		"a job without a trace": {&apiv1.Job{}, 0, otherSpan, otherSpan},
		"no trace at all":       {&apiv1.Job{}, 0, "", ""},
	} {
		step := AttemptOf(test.job, 1).StepOf(&apiv1.Step{Id: test.step, Trace: &apiv1.TraceContext{Traceparent: test.caller}})
		if step.Recorded || step.Launch.String() != test.want {
			t.Errorf("%s: recorded %v, tasks get %q", name, step.Recorded, step.Launch)
		}
	}
}

func TestOnlyRecordsAboutATracedJobGetItsTraceID(t *testing.T) {
	var out bytes.Buffer
	log := WithTraceIDs(slog.New(slog.NewTextHandler(&out, nil)), func(job uint32) (tracecontext.TraceID, bool) {
		return tracecontext.Parse(submitSpan).Trace, job == 7
	}).With("node", "n1")
	for _, test := range []struct {
		attribute slog.Attr
		want      bool
	}{
		{slog.Uint64("job", 7), true},
		{slog.String("step", "7.1.0"), true},
		{slog.Uint64("job", 8), false},
		{slog.Uint64("step", 7), false},
		{slog.Uint64("attempt", 7), false},
	} {
		out.Reset()
		log.Info("message", slog.Int("first", 7), test.attribute, slog.Int("last", 7))
		if strings.Contains(out.String(), "trace_id=4bf92f3577b34da6a3ce929d0e0e4736") != test.want {
			t.Errorf("%v: %s", test.attribute, &out)
		}
	}
}
