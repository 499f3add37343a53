// Package tracecontext reads and writes the traceparent of W3C Trace Context (https://www.w3.org/TR/trace-context/).
//
// It exists so that commands can pass a trace on without linking OpenTelemetry. It is pure.
//
// It is not meant for other programs.
package tracecontext
