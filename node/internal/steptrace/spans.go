package steptrace

import (
	"cmp"
	"log/slog"
	"strconv"
	"time"

	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Step is a step whose spans are recorded.
type Step struct {
	// Tracer may be nil.
	Tracer jobtrace.Tracer
	Node   string
	// Order is that of the step's record.
	Order  *nodev1.DesiredAttempt
	Stages Stages
}

// IDsOf returns the span ids of the one step in an order.
func IDsOf(order *nodev1.DesiredAttempt) jobtrace.Step {
	return jobtrace.AttemptOf(order.GetJob(), order.GetFence().GetAttempt()).StepOf(order.GetSteps()[0].GetStep())
}

// RecordPrepare records the span from the order to prepare a step until now.
func (s Step) RecordPrepare(failure string) {
	s.recordSince(Ordered, "prepare", failure)
}

// RecordExec records the span from the order to start a step until now.
func (s Step) RecordExec(failure string) {
	s.recordSince(Start, "exec", failure)
}

// RecordEnd records the span that the end of a step has cut short, if any.
func (s Step) RecordEnd(end outcome.End) {
	switch {
	case s.Stages.Has(Started):
	case s.Stages.Has(Start):
		s.RecordExec(outcome.FindLaunchError(end.Exits()))
	case !s.Stages.Has(Prepared):
		s.RecordPrepare(cmp.Or(end.Final.GetSentence(), "the step was ended before it was prepared"))
	}
}

// recordSince records a span from a stage until now, with the stages in between as events. It records nothing if an earlier agent
// process passed that stage.
func (s Step) recordSince(from, name, failure string) {
	first := s.Stages.indexOf(from)
	if s.Tracer == nil || first < 0 {
		return
	}
	order, id := s.Order, workorder.StepID(s.Order)
	ids, desired := IDsOf(order), order.GetSteps()[0]
	if !ids.Recorded || desired.GetNodeIndex() >= jobtrace.MaxNodes {
		return
	}
	stepName := strconv.FormatUint(uint64(id), 10)
	if id == jobtrace.BatchStep {
		stepName = "batch"
	}
	span := jobtrace.Span{
		Name: name, ID: jobtrace.ChildOf(ids.Launch, name, order.GetFence().GetPlacement(), desired.GetNodeIndex()), Parent: ids.Launch,
		Start: s.Stages[first].at, End: time.Now(), Failure: failure,
		Attributes: []slog.Attr{
			slog.Int64(jobtrace.KeyJob, int64(order.GetJob().GetId())),
			slog.Int64(jobtrace.KeyAttempt, int64(order.GetFence().GetAttempt())),
			slog.String(jobtrace.KeyStep, stepName),
			slog.String(jobtrace.KeyNode, s.Node),
			slog.Int("muster.task.count", len(desired.GetRanks())),
		},
	}
	for _, stage := range s.Stages[first+1:] {
		span.Events = append(span.Events, jobtrace.Event{Name: stage.name, Time: stage.at})
	}
	s.Tracer.Record(span)
}
