// Package traces exports the spans of package jobtrace over OTLP, with the OpenTelemetry SDK and its OTEL_* variables.
//
// Invariants: recording never blocks, and drops spans when the queue is full. Stopping takes a bounded time, whatever the
// collector does. Without an endpoint there is no tracer and no goroutine.
//
// It is called by muster-controller and muster-agent.
//
// It is not meant for other programs.
package traces
