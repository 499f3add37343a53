package node

import (
	"cmp"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// traceIndex has the trace ids of the jobs on the node, for the log. It has its own lock because the agent logs under Agent.mu.
type traceIndex struct {
	mu    sync.Mutex
	byJob map[uint32]attemptTrace
}

type attemptTrace struct {
	attempt uint32
	id      tracecontext.TraceID
}

// add notes the trace of an order, unless a later attempt of the job is known.
func (x *traceIndex) add(order *nodev1.DesiredAttempt) {
	job, attempt := order.GetJob(), order.GetFence().GetAttempt()
	id, isTraced := jobtrace.AttemptOf(job, attempt).Trace()
	x.mu.Lock()
	defer x.mu.Unlock()
	if isTraced && attempt >= x.byJob[job.GetId()].attempt {
		x.byJob[job.GetId()] = attemptTrace{attempt, id}
	}
}

func (x *traceIndex) remove(job uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.byJob, job)
}

func (x *traceIndex) find(job uint32) (tracecontext.TraceID, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	trace, found := x.byJob[job]
	return trace.id, found
}

// traceOfStep returns the span ids of the one step in an order.
func traceOfStep(order *nodev1.DesiredAttempt) jobtrace.Step {
	return jobtrace.AttemptOf(order.GetJob(), order.GetFence().GetAttempt()).StepOf(order.GetSteps()[0].GetStep())
}

// tracePrepare records the span from the order to prepare a step until now. a.mu is held.
func (a *Agent) tracePrepare(s *step, failure string) {
	a.traceSince(s, stageOrdered, "prepare", failure)
}

// traceExec records the span from the order to start a step until now. a.mu is held.
func (a *Agent) traceExec(s *step, failure string) {
	a.traceSince(s, stageStart, "exec", failure)
}

// traceEnd records the span that the end of a step has cut short, if any. a.mu is held.
func (a *Agent) traceEnd(s *step) {
	switch {
	case s.stages.indexOf(stageStarted) >= 0:
	case s.stages.indexOf(stageStart) >= 0:
		a.traceExec(s, firstLaunchError(s.exits()))
	case s.stages.indexOf(stagePrepared) < 0:
		a.tracePrepare(s, cmp.Or(s.final.GetSentence(), "the step was ended before it was prepared"))
	}
}

// traceSince records a span from a stage until now, with the stages in between as events. It records nothing if an earlier agent
// process passed that stage. a.mu is held.
func (a *Agent) traceSince(s *step, from, name, failure string) {
	first := s.stages.indexOf(from)
	if a.cfg.Tracer == nil || first < 0 {
		return
	}
	order := s.record.GetOrder()
	ids, desired := traceOfStep(order), order.GetSteps()[0]
	if !ids.Recorded || desired.GetNodeIndex() >= jobtrace.MaxNodes {
		return
	}
	stepName := strconv.FormatUint(uint64(s.id), 10)
	if s.id == jobtrace.BatchStep {
		stepName = "batch"
	}
	span := jobtrace.Span{
		Name: name, ID: jobtrace.ChildOf(ids.Launch, name, order.GetFence().GetPlacement(), desired.GetNodeIndex()), Parent: ids.Launch,
		Start: s.stages[first].at, End: time.Now(), Failure: failure,
		Attributes: []slog.Attr{
			slog.Int64(jobtrace.KeyJob, int64(s.key.job)),
			slog.Int64(jobtrace.KeyAttempt, int64(s.key.attempt)),
			slog.String(jobtrace.KeyStep, stepName),
			slog.String(jobtrace.KeyNode, a.cfg.Spec.GetName()),
			slog.Int("muster.task.count", len(desired.GetRanks())),
		},
	}
	for _, stage := range s.stages[first+1:] {
		span.Events = append(span.Events, jobtrace.Event{Name: stage.name, Time: stage.at})
	}
	a.cfg.Tracer.Record(span)
}

// firstLaunchError returns why a task could not be executed; "" if none says so.
func firstLaunchError(exits []*apiv1.TaskExit) string {
	for _, exit := range exits {
		if exit.GetLaunchError() != "" {
			return exit.LaunchError
		}
	}
	return ""
}
