package main

import (
	"context"

	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace/statespans"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// recordSpans records the spans of placements, launches and recoveries until ctx ends.
func (c *controller) recordSpans(ctx context.Context) {
	if c.tracer == nil {
		return
	}
	follower := statespans.Follower{View: c.member.View, Leads: func() bool { return c.member.Leader().IsSelf }, Tracer: c.tracer}
	wake.Supervise(ctx, "traces", follower.Run)
}

// findTraceIn looks up traces in the replica's current view, which takes no lock.
func findTraceIn(member *replica.Replica) jobtrace.TraceFinder {
	return func(id uint32) (tracecontext.TraceID, bool) {
		job := member.View().Job(id)
		return jobtrace.AttemptOf(job, job.GetStatus().GetAttempt()).Trace()
	}
}
