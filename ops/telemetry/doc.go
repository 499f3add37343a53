// Package telemetry has what a daemon's traces and metrics share: the OpenTelemetry resource, the choice of exporter by the
// standard OTEL_* variables, and the reporting of export errors. Its subpackages produce the signals.
//
// Invariant: nothing is exported unless an OTLP endpoint is set. The OpenTelemetry default of localhost does not apply.
//
// Only muster-controller and muster-agent import it. The commands and the supervisor link no OpenTelemetry, because they start often.
//
// It is not meant for other programs.
package telemetry
