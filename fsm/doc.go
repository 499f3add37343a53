// Package fsm is the replicated state machine: Apply is the only thing that changes the state, and gives the same state and the
// same answers on every replica.
//
// What commands mean is written in README.md and beside the messages in proto/muster/log/v1. Read in this order:
//
//	machine.go     Machine, Apply, Publish and Restore
//	gate.go        the steps that every command passes
//	operations.go  a row for each operation: its handler, callers, audit and forwarding
//	parts.go       the parts, the calls between them, and what runs at the end of a command
//
// This package applies only the commands about the cluster itself. Jobs, attempts, nodes, pools and restores belong to the packages
// below parts/, which own their queues and never see the Machine; README.md lists them in their order. The state itself, with its
// tables, indexes and snapshots, is fsm/state.
//
// Invariants, checked by CheckInvariants:
//   - a device of a node belongs to at most one attempt, and stays with it until the node has accounted for the attempt;
//   - no attempt of a job starts before every one before it is accounted for everywhere; until then one more may prepare, where nothing of them is left;
//   - nodes are kept only for a job that waits to begin again, or runs, and can use them;
//   - every command changes the state as a whole or not at all; a refusal is data, with a reason and a sentence;
//   - an entry that cannot be understood completely changes nothing and stops the replica;
//   - state time and revisions never go back.
//
// fsm/replica owns the Machine and calls Apply, Publish and Restore from one goroutine; everybody else has Views. The
// package never reads a clock, never draws random numbers, never ranges over a map where the order could matter, starts no
// goroutine, does no I/O besides snapshots' readers and writers, does not log, and has no floating point.
//
// It is not meant for other programs.
package fsm
