// Package metrics sets up the OpenTelemetry metrics SDK of a daemon: the Prometheus scrape, the OTLP export, the plain listener, and the
// metrics that controllers and agents have in common.
//
// Events are recorded with the SDK's instruments. Values that can be read at any time come from a [Source], which runs for each scrape
// and each export. A metric has the same name in both protocols. docs/reference/metrics.md lists them all.
//
// Invariants: nothing is sent anywhere unless the environment names an OTLP endpoint; a metric that names a job begins with
// [JobPrefix], so that it can be withheld from a reader. Only the daemons' own packages import this one.
//
// It is not meant for other programs.
package metrics
