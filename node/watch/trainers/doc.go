// Package trainers finds out which processes of an attempt train on this node, and how each of them ends.
//
// A process trains if it has written saves, heartbeats, or the steps in the output. Files do not say who wrote them, so the
// package samples how many bytes each process has written (process.go), and holds that against the times at which such
// signs have appeared (trail.go). Package exits gives the exit status, also behind a pipe.
//
// Invariants: a process's size, name and arguments do not prove that it trains. Its arguments only decide between processes that
// have written alike (places.go). An exit that was not seen is reported as unknown.
//
// It is called by package watch. It reads only /proc, and draws no conclusion; package fsm/judge does that in the leader.
package trainers
