package traces

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/muster-hpc/muster/ops/telemetry"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
)

const (
	// exportDelay replaces the SDK's 5 s, because a killed daemon loses the spans that wait.
	exportDelay = time.Second
	// flushTimeout is all that a dead collector can add to a daemon's shutdown.
	flushTimeout = 500 * time.Millisecond
)

// Start returns the tracer of a daemon, or nil if tracing is off. A mistake in the variables is logged and turns tracing off, because
// telemetry must not keep a daemon from starting. stop exports what is queued; it is never nil.
func Start(ctx context.Context, service, instance string, log *slog.Logger) (_ jobtrace.Tracer, stop func()) {
	provider, err := newProvider(ctx, service, instance)
	if err != nil {
		log.Error("traces are not exported", "error", err)
	}
	if provider == nil {
		return nil, func() {}
	}
	return newTracer(provider), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.Warn("the last spans were not exported", "error", err)
		}
	}
}

// newProvider returns nil if traces are not exported.
func newProvider(ctx context.Context, service, instance string) (*sdktrace.TracerProvider, error) {
	protocol, err := telemetry.OTLPProtocol(telemetry.Traces)
	if protocol == telemetry.NoExport {
		return nil, err
	}
	resource, err := telemetry.NewResource(ctx, service, instance)
	if err != nil {
		return nil, err
	}
	exporter, err := newExporter(ctx, protocol)
	if err != nil {
		return nil, fmt.Errorf("create the OTLP exporter: %w", err)
	}
	var batching []sdktrace.BatchSpanProcessorOption
	if os.Getenv("OTEL_BSP_SCHEDULE_DELAY") == "" {
		batching = append(batching, sdktrace.WithBatchTimeout(exportDelay))
	}
	return sdktrace.NewTracerProvider(
		sdktrace.WithResource(resource),
		sdktrace.WithBatcher(exporter, batching...),
		// The decision was made once, at submission.
		sdktrace.WithSampler(sdktrace.AlwaysSample()),
		sdktrace.WithIDGenerator(givenIDs{}),
	), nil
}

// newExporter does not connect yet.
func newExporter(ctx context.Context, protocol telemetry.Protocol) (sdktrace.SpanExporter, error) {
	if protocol == telemetry.GRPC {
		return otlptracegrpc.New(ctx)
	}
	return otlptracehttp.New(ctx)
}
