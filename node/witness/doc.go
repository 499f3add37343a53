// Package witness finds out whether a node that has heard of no controller is alone in that, and whether a node is there of which the
// controllers have not heard.
//
// A node without a lease may be dead for everyone: then its jobs are started elsewhere, and what stops itself has to. Or the controllers are:
// then nobody replaces anything, and stopping would only destroy work. Nodes tell the two apart by asking each other (Decide, GoOn), and the
// leader helps: while more than b nodes are overdue it declares none lost (docs/architecture.md).
//
// Invariants:
//   - Who goes on is nobody that the leader replaces: on the same picture never both. Silence counts as having a lease.
//   - The new deadline counts from the moment before the question was asked, not from the answer.
//   - A port that refuses connections says nothing about its node; only who answers is there (Reach).
//   - Every question has a time limit, and nothing that was started outlives the call.
//
// Callers are the agent, and the program that supervisors run when their agent does not move the deadline. The package grants no lease: nothing
// is started on the word of peers.
package witness
