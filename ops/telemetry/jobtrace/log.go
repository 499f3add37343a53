package jobtrace

import (
	"context"
	"log/slog"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/proto/tracecontext"
)

// TraceFinder returns the trace of a job's latest attempt; false if it has none. It is called while logging, so it must take no lock
// that a caller of the logger may hold.
type TraceFinder func(job uint32) (tracecontext.TraceID, bool)

// WithTraceIDs returns a logger that adds "trace_id" to every record about a traced job. A record is about a job if it has the
// attribute "job" with a number, or "step" with "JOB.ATTEMPT.STEP".
func WithTraceIDs(log *slog.Logger, find TraceFinder) *slog.Logger {
	return slog.New(traceIDHandler{log.Handler(), find})
}

type traceIDHandler struct {
	slog.Handler
	find TraceFinder
}

func (h traceIDHandler) Handle(ctx context.Context, record slog.Record) error {
	var job uint32
	record.Attrs(func(attribute slog.Attr) bool {
		job = jobNamedBy(attribute)
		return job == 0
	})
	if job == 0 {
		return h.Handler.Handle(ctx, record)
	}
	if id, found := h.find(job); found {
		record = record.Clone()
		record.AddAttrs(slog.String("trace_id", id.String()))
	}
	return h.Handler.Handle(ctx, record)
}

func (h traceIDHandler) WithAttrs(attributes []slog.Attr) slog.Handler {
	return traceIDHandler{h.Handler.WithAttrs(attributes), h.find}
}

func (h traceIDHandler) WithGroup(name string) slog.Handler {
	return traceIDHandler{h.Handler.WithGroup(name), h.find}
}

// jobNamedBy returns 0 if the attribute names no job.
func jobNamedBy(attribute slog.Attr) uint32 {
	isStepLabel := attribute.Key == "step" && attribute.Value.Kind() == slog.KindString
	if attribute.Key != "job" && !isStepLabel {
		return 0
	}
	number, _, _ := strings.Cut(attribute.Value.String(), ".")
	job, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return 0
	}
	return uint32(job)
}
