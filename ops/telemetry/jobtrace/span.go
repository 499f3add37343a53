package jobtrace

import (
	"log/slog"
	"time"

	"github.com/muster-hpc/muster/proto/tracecontext"
)

// Keys of span attributes.
const (
	KeyJob     = "muster.job.id"
	KeyAttempt = "muster.attempt"
	KeyStep    = "muster.step"
	KeyNode    = "muster.node"
)

// Span is a finished span.
type Span struct {
	Name string
	// ID identifies the span. Parent is the zero value for the root of a trace.
	ID, Parent tracecontext.Context
	// ServesCall marks the span of an API call.
	ServesCall bool
	Start, End time.Time
	// Attributes have string or int64 values. Empty strings are not exported.
	Attributes []slog.Attr
	Events     []Event
	Links      []tracecontext.Context
	// Failure is the error message of a span that failed.
	Failure string
}

// Event is a named moment within a span.
type Event struct {
	Name string
	Time time.Time
}

// Tracer samples and exports spans. Its methods never block, and are safe for concurrent use.
type Tracer interface {
	// Sample decides whether to trace a submission, and returns the id of its span if so. The caller's context may be the zero value.
	Sample(caller tracecontext.Context) (tracecontext.Context, bool)
	// Record queues a span for export, or drops it if the queue is full.
	Record(Span)
}
