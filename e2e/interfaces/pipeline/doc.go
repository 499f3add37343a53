// Package pipeline tests what programs outside the cluster rely on, with the real curl and grpcurl against a local cluster:
// idempotency keys, directives, unknown fields, waiting, logs, reflection and health.
package pipeline
