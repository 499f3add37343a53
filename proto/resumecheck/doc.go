// Package resumecheck defines how an agent tells the leader that its last scan for checkpoints is not done, and how a job is
// told of a checkpoint that it has not resumed from. It never reads files or state.
//
// It is not meant for other programs.
package resumecheck
