// Package ledger tells the controllers which checkpoints the jobs of a node have. The agent of an attempt's first node looks at the
// directories that the job declared, at intervals while the attempt runs and once more when its tasks are gone; what is new or has changed goes
// through the agent's journal. Before an attempt begins again it looks at the checkpoints that the job may resume from, and it removes those
// that retention has given up.
//
// Invariants:
//   - Files are looked at as the job's user and by somebody who can be given up (Files): a scan goes on for as long as the file system
//     answers. If the scan of a declared directory fails before a restart, the job waits.
//   - A change is told once, also if the agent is killed: what was told is on disk, and what still waits in the journal counts as told.
//   - The last look is over, or its time is, before Last returns; the agent reports an attempt as reaped after that only.
//   - A checkpoint that is being written is not told before it is complete, or nobody will write it any more. The exception is
//     the first save of a job that acts on NaN weights, or observes.
//   - Nothing is removed that is not below a declared directory, that has changed since the controllers decided, or that they did not name.
//     The exception is the node's own copy of a save, once the job has a save that is as good.
//   - Checkpoints are set aside only by an order that has the ledger. The attempt is prepared only when the controllers know where they are.
//   - Files are renamed, linked or removed only where the job's policy acts. What was set aside before is brought back under any policy.
//   - Absence proves a removal only where other checkpoints are still seen: a file system that is not mounted has lost nothing.
//   - A directory that was found, and not declared, keeps all its files in place. An attempt starts even if it cannot be read.
//
// It is called by package node, which says what the controllers want. It never decides what a job resumes from, nor what is kept: that is
// package checkpoint's, with the whole ledger before it.
//
// It is not meant for other programs.
package ledger
