// Package checkpoints has `muster checkpoint`, and the commands with which a job reports progress and learns of its end: heartbeat and notice.
//
// A checkpoint is marked as removed in the ledger before its files are deleted, so no attempt resumes from half of it.
//
// It is called by cmd/muster. The rules for resuming and retention are those of package checkpoint; it has none of its own.
package checkpoints
