package statespans

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// attemptTrace builds the spans of one attempt.
type attemptTrace struct {
	ids    jobtrace.Attempt
	job    *apiv1.Job
	number uint32
	// previous is the attempt before; nil for the first.
	previous *apiv1.Attempt
}

func newAttemptTrace(job *apiv1.Job, number uint32, previous *apiv1.Attempt) attemptTrace {
	return attemptTrace{ids: jobtrace.AttemptOf(job, number), job: job, number: number, previous: previous}
}

// attemptSpans returns the spans of an attempt that have ended. The attempts may be nil.
func attemptSpans(job *apiv1.Job, previous, attempt *apiv1.Attempt) []jobtrace.Span {
	t := newAttemptTrace(job, attempt.GetNumber(), previous)
	if attempt == nil || !t.ids.Recorded {
		return nil
	}
	spans := []jobtrace.Span{t.placeSpan(attempt.PlaceTime)}
	launchEnd := cmp.Or(attempt.StartTime, attempt.EndTime)
	if launchEnd == nil {
		return spans
	}
	launch := t.span("launch", t.ids.Launch, t.ids.Place, attempt.PlaceTime, launchEnd,
		slog.Int("muster.node.count", len(attempt.Placement.GetEpochs())),
		slog.Int("muster.placements", int(attempt.Fence.GetPlacement())),
		slog.String("muster.checkpoint.path", attempt.Resume.GetPath()))
	if job.Status.Attempt == attempt.Number {
		launch.Attributes = append(launch.Attributes, slog.String("muster.node.list", job.Status.NodeList))
	}
	if attempt.StartTime == nil {
		t.addOutcome(&launch, attempt)
	}
	spans = append(spans, launch)
	spans = append(spans, t.recoverySpans(launchEnd, launch.Failure)...)
	if attempt.StartTime != nil && attempt.EndTime != nil {
		run := t.span("run", t.ids.Run, t.ids.Place, attempt.StartTime, attempt.EndTime)
		t.addOutcome(&run, attempt)
		spans = append(spans, run)
	}
	return spans
}

// abandonedSpans returns the spans of a job that ended while it waited for nodes. last is nil if it never had any.
func abandonedSpans(job *apiv1.Job, last *apiv1.Attempt) []jobtrace.Span {
	waited := job.Status.Attempt == 0 || last.GetFinalState() == apiv1.JobState_JOB_STATE_PENDING
	if !fsm.Ended(job.Status.State) || !waited {
		return nil
	}
	t := newAttemptTrace(job, job.Status.Attempt+1, last)
	if !t.ids.Recorded {
		return nil
	}
	place := t.placeSpan(job.Status.EndTime)
	place.Failure = "the job ended as " + enumWord(job.Status.State, "JOB_STATE_") + " before it was placed"
	return append(t.recoverySpans(job.Status.EndTime, place.Failure), place)
}

// stepSpans returns the spans of a step that have ended. The step may be nil.
func stepSpans(job *apiv1.Job, step *apiv1.Step) []jobtrace.Span {
	t := newAttemptTrace(job, step.GetAttempt(), nil)
	ids := t.ids.StepOf(step)
	launchEnd := cmp.Or(step.GetStartTime(), step.GetEndTime())
	if !ids.Recorded || ids.IsJobsProgram || launchEnd == nil {
		return nil
	}
	stepID := slog.String(jobtrace.KeyStep, fmt.Sprint(step.Id))
	spans := []jobtrace.Span{t.span("launch", ids.Launch, ids.Parent, step.CreateTime, launchEnd, stepID,
		slog.String("muster.step.name", step.Spec.GetName()),
		slog.String("muster.node.list", step.NodeList),
		slog.Int("muster.task.count", int(step.NumTasks)))}
	if !fsm.StepEnded(step.State) {
		return spans
	}
	if step.StartTime != nil {
		spans = append(spans, t.span("run", jobtrace.ChildOf(ids.Launch, "run"), ids.Launch, step.StartTime, step.EndTime, stepID))
	}
	if step.State != apiv1.StepState_STEP_STATE_COMPLETED {
		spans[len(spans)-1].Failure = cmp.Or(step.EndSentence, enumWord(step.State, "STEP_STATE_"))
	}
	return spans
}

// placeSpan covers the wait for nodes.
func (t attemptTrace) placeSpan(end *timestamppb.Timestamp) jobtrace.Span {
	status := t.job.Status
	return t.span("place", t.ids.Place, t.ids.Root, cmp.Or(t.previous.GetEndTime(), status.SubmitTime), end,
		slog.String("muster.job.name", t.job.Spec.Name),
		slog.String("muster.array.index", status.ArrayIndexes),
		slog.String("muster.partition", status.Partition),
		slog.String("muster.account", t.job.Spec.Account),
		slog.String("user.name", t.job.Owner.GetUser()))
}

// recoverySpans returns the root of a later attempt's trace, and the time that it took to notice the failure.
func (t attemptTrace) recoverySpans(end *timestamppb.Timestamp, failure string) []jobtrace.Span {
	if t.number == 1 {
		return nil
	}
	fault, noticed := t.previous.GetFaultTime(), t.previous.GetEndTime()
	root := t.span("recover", t.ids.Root, tracecontext.Context{}, cmp.Or(fault, noticed, end), end,
		slog.String("muster.failure.class", enumWord(t.previous.GetFailure(), "FAILURE_CLASS_")),
		slog.String("muster.failure.node", t.previous.GetFaultNode()),
		slog.String("muster.failure.message", t.previous.GetEndSentence()),
		slog.String("muster.recovery.action", enumWord(t.previous.GetAction(), "RECOVERY_ACTION_")))
	root.Failure = failure
	root.Links = []tracecontext.Context{t.ids.Submit}
	if t.number > 2 {
		root.Links = append(root.Links, jobtrace.AttemptOf(t.job, t.number-1).Root)
	}
	if fault == nil {
		return []jobtrace.Span{root}
	}
	return []jobtrace.Span{root, t.span("detect", jobtrace.ChildOf(t.ids.Root, "detect"), t.ids.Root, fault, noticed)}
}

// addOutcome describes the end of an attempt on its last span.
func (t attemptTrace) addOutcome(span *jobtrace.Span, attempt *apiv1.Attempt) {
	class := enumWord(attempt.Failure, "FAILURE_CLASS_")
	span.Attributes = append(span.Attributes,
		slog.String("muster.job.state", enumWord(attempt.FinalState, "JOB_STATE_")),
		slog.String("muster.failure.class", class),
		slog.String("muster.failure.node", attempt.FaultNode))
	if class != "" {
		span.Failure = cmp.Or(attempt.EndSentence, class)
	}
	if attempt.FinalState == apiv1.JobState_JOB_STATE_PENDING {
		span.Links = []tracecontext.Context{jobtrace.AttemptOf(t.job, t.number+1).Root}
	}
}

func (t attemptTrace) span(name string, id, parent tracecontext.Context, start, end *timestamppb.Timestamp, more ...slog.Attr) jobtrace.Span {
	common := []slog.Attr{slog.Int64(jobtrace.KeyJob, int64(t.job.Id)), slog.Int64(jobtrace.KeyAttempt, int64(t.number))}
	return jobtrace.Span{Name: name, ID: id, Parent: parent, Start: start.AsTime(), End: end.AsTime(), Attributes: slices.Concat(common, more)}
}

// enumWord returns a value's name in lower case without its prefix; "" for the unspecified value.
func enumWord(value fmt.Stringer, prefix string) string {
	word := strings.TrimPrefix(value.String(), prefix)
	if word == "UNSPECIFIED" {
		return ""
	}
	return strings.ToLower(word)
}
