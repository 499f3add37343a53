// Package joblog follows an attempt's output on one node, and reports the progress and the failures that package
// trainlog finds in it.
//
// It reads the files of the node's tasks. Output that goes to srun passes through a spool file on the task's node, so it
// is read there, wherever srun puts it. It also searches the job's processes for logs that they have open (search.go).
// The losses and totals of heartbeats are judged like those of one more file.
//
// Invariants:
//   - Files other than the agent's own spools are read with the user's rights.
//   - What a file held before the attempt wrote to it never counts, and what an earlier agent has read is no progress.
//   - Nor does what other jobs are seen to write to it (sharing.go). An older log that the job prints is no failure
//     (older_logs.go).
//   - A round has a budget of time, and one chunk of one file is in memory. The user is told of output that is not read.
//   - A divergence is reported once, however many files show it (failures.go). Reading goes on after it.
//   - Each round makes at most one report of progress, and no line of output leaves the package.
//
// It is called by package watch, and ends nothing itself. The agent also uses its search for every step, to know
// where the first error may be (redirections.go).
package joblog
