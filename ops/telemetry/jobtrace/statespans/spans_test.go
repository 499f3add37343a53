package statespans

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

func at(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }

func tracedJob(status *apiv1.JobStatus) *apiv1.Job {
	status.SubmitTime = at(1)
	return &apiv1.Job{Id: 7, Spec: &apiv1.JobSpec{}, Status: status,
		Trace: &apiv1.TraceContext{Traceparent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", Recorded: true}}
}

func lostAttempt(number uint32) *apiv1.Attempt {
	return &apiv1.Attempt{Number: number, PlaceTime: at(2), StartTime: at(3), FaultTime: at(10), EndTime: at(20), EndSentence: "n3 is lost",
		Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FinalState: apiv1.JobState_JOB_STATE_PENDING}
}

func TestSpansCoverThePhasesThatHaveEnded(t *testing.T) {
	job := tracedJob(&apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_RUNNING, Attempt: 2})
	cancelled := tracedJob(&apiv1.JobStatus{State: apiv1.JobState_JOB_STATE_CANCELLED, Attempt: 1, EndTime: at(50)})
	const abandoned = "the job ended as cancelled before it was placed"
	unlaunched := &apiv1.Attempt{Number: 1, PlaceTime: at(2), EndTime: at(5), Failure: apiv1.FailureClass_FAILURE_CLASS_LAUNCH}
	for name, test := range map[string]struct {
		spans []jobtrace.Span
		want  []string
	}{
		"preparing":       {attemptSpans(job, nil, &apiv1.Attempt{Number: 1, PlaceTime: at(2)}), []string{"place 1-2 "}},
		"a failed launch": {attemptSpans(job, nil, unlaunched), []string{"place 1-2 ", "launch 2-5 launch"}},
		"a lost node":     {attemptSpans(job, nil, lostAttempt(1)), []string{"place 1-2 ", "launch 2-3 ", "run 3-20 n3 is lost"}},
		"a recovery": {attemptSpans(job, lostAttempt(1), &apiv1.Attempt{Number: 2, PlaceTime: at(21), StartTime: at(25)}),
			[]string{"place 20-21 ", "launch 21-25 ", "recover 10-25 ", "detect 10-20 "}},
		"a cancelled recovery": {abandonedSpans(cancelled, lostAttempt(1)),
			[]string{"recover 10-50 " + abandoned, "detect 10-20 ", "place 20-50 " + abandoned}},
		"cancelled while running": {abandonedSpans(cancelled, &apiv1.Attempt{FinalState: apiv1.JobState_JOB_STATE_CANCELLED}), nil},
		"removed records":         {slices.Concat(attemptSpans(job, nil, nil), stepSpans(job, nil)), nil},
	} {
		var got []string
		for _, s := range test.spans {
			got = append(got, fmt.Sprintf("%s %d-%d %s", s.Name, s.Start.Unix(), s.End.Unix(), s.Failure))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestALaterRecoveryLinksToTheJobAndToTheRecoveryBefore(t *testing.T) {
	job := tracedJob(&apiv1.JobStatus{Attempt: 3})
	root := newAttemptTrace(job, 3, lostAttempt(2)).recoverySpans(at(30), "")[0]
	second := jobtrace.AttemptOf(job, 2)
	if want := []tracecontext.Context{second.Submit, second.Root}; !slices.Equal(root.Links, want) || root.Parent.IsValid() {
		t.Errorf("the recovery has the parent %q and the links %v, want %v", root.Parent, root.Links, want)
	}
}
