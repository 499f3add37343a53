// Package witness has the rules by which nodes keep each other's work alive while the controllers do not answer. docs/dev/leases.md
// explains the protocol, and why it is safe.
//
//   - A node without a lease asks its witnesses for an extension of its fencing deadline (NextRound, Round). A witness records each
//     extension and reports it to the leader (Register). These have no I/O or clock of their own: agents, simulated agents and the
//     tests in virtual time all run them.
//   - A node without witnesses polls its peers instead (GoOn, Decide). It keeps running only while so many
//     peers have no lease that the leader fences no node.
//   - Reach probes a silent node for the leader. A refused connection says nothing about a node; only an answer does.
//
// Invariants:
//   - A new deadline counts from before the question was asked, not from the answer.
//   - Other nodes move only the deadline. They never grant a lease, so nothing is started on their word.
//
// It is not meant for other programs.
package witness
