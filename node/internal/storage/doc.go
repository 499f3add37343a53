// Package storage checks that a job's directories can be reached on this node and have space, and keeps a node condition for
// each outage until it is over.
//
// Invariants:
//   - Directories are looked at with the rights of the job's user, and nothing is created but a small unnamed file to test for space.
//   - A check returns within its time limit even if a file system hangs; the threads left waiting are bounded for each user.
//   - A directory that is absent is no outage by itself: that takes a missing mount, or an earlier attempt that saw it.
//
// Package node calls it before a step is prepared, after a task has failed, and around each look at checkpoints.
package storage
