package traces

import (
	"context"
	"log/slog"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

const (
	scope = "github.com/muster-hpc/muster"
	// maxTextBytes bounds attributes and messages. The node list of a fragmented job can have 100 KB.
	maxTextBytes = 1024
)

// tracer implements jobtrace.Tracer.
type tracer struct {
	sampler
	sdk trace.Tracer
}

func newTracer(provider trace.TracerProvider) *tracer {
	return &tracer{sampler: newSampler(), sdk: provider.Tracer(scope)}
}

// Record implements jobtrace.Tracer.
func (t *tracer) Record(s jobtrace.Span) {
	ctx := context.WithValue(context.Background(), idKey{}, s.ID)
	ctx = trace.ContextWithSpanContext(ctx, toSpanContext(s.Parent))
	options := []trace.SpanStartOption{trace.WithTimestamp(s.Start), trace.WithAttributes(toAttributes(s.Attributes)...)}
	if s.ServesCall {
		options = append(options, trace.WithSpanKind(trace.SpanKindServer))
	}
	for _, link := range s.Links {
		options = append(options, trace.WithLinks(trace.Link{SpanContext: toSpanContext(link)}))
	}
	_, span := t.sdk.Start(ctx, s.Name, options...)
	for _, event := range s.Events {
		span.AddEvent(event.Name, trace.WithTimestamp(event.Time))
	}
	if s.Failure != "" {
		span.SetStatus(codes.Error, clip(s.Failure))
	}
	end := s.End
	if end.Before(s.Start) { // the two may come from different clocks
		end = s.Start
	}
	span.End(trace.WithTimestamp(end))
}

func toAttributes(attributes []slog.Attr) []attribute.KeyValue {
	var converted []attribute.KeyValue
	for _, a := range attributes {
		if a.Value.Kind() == slog.KindInt64 {
			converted = append(converted, attribute.Int64(a.Key, a.Value.Int64()))
		} else if text := a.Value.String(); text != "" {
			converted = append(converted, attribute.String(a.Key, clip(text)))
		}
	}
	return converted
}

// clip also removes invalid UTF-8, which would make the export of the whole batch fail.
func clip(text string) string {
	return textfmt.Truncate(text, maxTextBytes, "")
}

func toSpanContext(c tracecontext.Context) trace.SpanContext {
	return trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID(c.Trace), SpanID: trace.SpanID(c.Span), TraceFlags: trace.TraceFlags(c.Flags),
	})
}

// givenIDs is the SDK's id generator. It returns the id that Record put into the context under idKey.
type givenIDs struct{}

type idKey struct{}

func (givenIDs) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	id, _ := ctx.Value(idKey{}).(tracecontext.Context)
	return trace.TraceID(id.Trace), trace.SpanID(id.Span)
}

func (g givenIDs) NewSpanID(ctx context.Context, _ trace.TraceID) trace.SpanID {
	_, id := g.NewIDs(ctx)
	return id
}
