// Package resumecheck defines how an agent tells the leader that its last scan for checkpoints is not done. It is used by
// node/ledger and sched/control, and never reads files or state.
//
// Its exported names are kept only for compatibility; it is not meant for other programs.
package resumecheck
