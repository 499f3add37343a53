package jobtrace

import (
	"log/slog"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

// Submission is the trace of one SubmitJobs call. It belongs to the goroutine of that call.
type Submission struct {
	// tracer is nil if the call is not sampled. Then the caller's context is only passed on.
	tracer     Tracer
	caller, id tracecontext.Context
	start      time.Time
	commits    uint32
}

// BeginSubmission samples a call. The tracer may be nil. It returns nil if the call's jobs get no trace.
func BeginSubmission(tracer Tracer, caller tracecontext.Context) *Submission {
	if tracer != nil {
		if id, isSampled := tracer.Sample(caller); isSampled {
			return &Submission{tracer: tracer, caller: caller, id: id, start: time.Now()}
		}
	}
	if !caller.IsValid() {
		return nil
	}
	return &Submission{caller: caller, id: caller}
}

// BeginCommit returns the context to store with the jobs of one Raft command, and a function to call when the command is answered.
// Only jobs of the call's first command are recorded, which bounds the trace.
func (s *Submission) BeginCommit() (stored *apiv1.TraceContext, end func()) {
	s.commits++
	stored = &apiv1.TraceContext{Traceparent: s.id.String(), Recorded: s.tracer != nil && s.commits == 1}
	if s.tracer == nil {
		return stored, func() {}
	}
	span := Span{Name: "commit", ID: ChildOf(s.id, "commit", s.commits), Parent: s.id, Start: time.Now()}
	return stored, func() {
		span.End = time.Now()
		s.tracer.Record(span)
	}
}

// End records the submit span. failure is the call's error message; empty if it returned results.
func (s *Submission) End(user string, results []*apiv1.SubmitResult, failure string) {
	if s.tracer == nil {
		return
	}
	var firstJob uint32
	accepted, refusal := 0, ""
	for _, result := range results {
		if result.GetRefusal() != nil {
			refusal = result.Refusal.Reason
			continue
		}
		if accepted == 0 {
			firstJob = result.GetJobId()
		}
		accepted++
	}
	span := Span{
		Name: "submit", ID: s.id, Parent: s.caller, ServesCall: true, Start: s.start, End: time.Now(), Failure: failure,
		Attributes: []slog.Attr{
			slog.String("user.name", user),
			slog.Int("muster.jobs.accepted", accepted),
			slog.Int("muster.jobs.refused", len(results)-accepted),
		},
	}
	if accepted > 0 {
		span.Attributes = append(span.Attributes, slog.Int64(KeyJob, int64(firstJob)))
	} else if refusal != "" {
		span.Failure = refusal
	}
	s.tracer.Record(span)
}
