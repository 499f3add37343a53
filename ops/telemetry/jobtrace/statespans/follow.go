package statespans

import (
	"context"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	pollInterval = 200 * time.Millisecond
	// pollsPerMark makes a new leader repeat the last 10 to 20 s, which covers an election and the delay of an export.
	pollsPerMark = 50
)

// Follower turns the changes of the state into spans.
type Follower struct {
	// View returns the current state.
	View func() *fsm.View
	// Leads reports whether this controller is the leader.
	Leads  func() bool
	Tracer jobtrace.Tracer

	// recorded is the state up to which this leader has recorded; nil on other controllers.
	recorded *fsm.View
	// olderMark is where this controller starts if it becomes the leader. newerMark replaces it every pollsPerMark polls.
	olderMark, newerMark *apiv1.Revision
	polls                int
}

// Run records spans until ctx ends.
func (f *Follower) Run(ctx context.Context) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		f.poll()
		select {
		case <-ticker.C:
		case <-ctx.Done():
			f.poll()
			return
		}
	}
}

func (f *Follower) poll() {
	view := f.View()
	if !view.Bootstrapped() {
		return
	}
	f.moveMarks(view)
	if !f.Leads() {
		f.recorded = nil
		return
	}
	since := f.olderMark
	if f.recorded != nil {
		since = f.recorded.Revision()
	}
	// If the state has forgotten these changes, their spans are lost.
	if changes, isKnown := view.ChangedSince(since); isKnown {
		for change := range changes {
			f.recordChange(view, change)
		}
	}
	f.recorded = view
}

func (f *Follower) moveMarks(view *fsm.View) {
	if f.newerMark.GetIncarnation() != view.Incarnation() {
		f.olderMark, f.newerMark = view.Revision(), view.Revision()
	}
	f.polls++
	if f.polls%pollsPerMark == 0 {
		f.olderMark, f.newerMark = f.newerMark, view.Revision()
	}
}

// recordChange records the spans that a record has now and did not have before.
func (f *Follower) recordChange(view *fsm.View, change fsm.Change) {
	spans := finishedSpans(view, change)
	if len(spans) == 0 {
		return
	}
	var before []jobtrace.Span
	if f.recorded != nil {
		before = finishedSpans(f.recorded, change)
	}
	for _, span := range spans {
		if !slices.ContainsFunc(before, func(old jobtrace.Span) bool { return old.ID == span.ID }) {
			f.Tracer.Record(span)
		}
	}
}

// finishedSpans returns the spans of the record that a change names.
func finishedSpans(view *fsm.View, change fsm.Change) []jobtrace.Span {
	if change.Job == 0 {
		return nil
	}
	job := view.Job(change.Job)
	if !job.GetTrace().GetRecorded() {
		return nil
	}
	switch change.Kind {
	case fsm.ChangeJob:
		return abandonedSpans(job, view.Attempt(job.Id, job.Status.Attempt))
	case fsm.ChangeAttempt:
		return attemptSpans(job, view.Attempt(job.Id, change.Attempt-1), view.Attempt(job.Id, change.Attempt))
	case fsm.ChangeStep:
		return stepSpans(job, view.Step(job.Id, change.Attempt, change.Step))
	default:
		return nil
	}
}
