// Package bigsaves restarts jobs whose checkpoints have the shape of thousands of ranks, behind a file system that delays
// and counts every operation.
//
// The tests assert which checkpoint is chosen, what is set aside, and counts of operations. `make bench-checkpoints` measures
// times for every layout and size. Both need root and /dev/fuse.
package bigsaves
