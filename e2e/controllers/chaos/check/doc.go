// Package check judges the record of a chaos run against the guarantees of docs/architecture.md.
//
// Each checker is a pure function of a history.Record. What the jobs did is taken from their own logs, not from Muster. A checker
// that found nothing to check fails. An exception that the guarantees state is reported, but is not a failure.
//
// It is not meant for other programs.
package check
