// Package lifecycle decides what the leader does next for the starting and stopping nodes of one pool: which provider
// calls to make, and which of the steps issue, accept, fail and finish to propose. Decide is a pure function, so the
// leader's loop (package pool) and the simulator share it.
//
// Invariants:
//   - A call is preceded by a committed issue and followed by an accept, so a new leader finds every open call in the state.
//   - A start that an earlier leader issued is repeated only if the provider is idempotent. Otherwise it times out.
//   - A stop is repeated until the provider accepts it, and a node is not finished while its machine is listed.
//   - One leader never has two calls running for one node.
//
// Which nodes are requested, and which are released for being idle or faulty, is decided in sched/control.
//
// It is not meant for other programs.
package lifecycle
