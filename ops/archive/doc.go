// Package archive moves finished jobs and audit records from the replicated state into a store on every controller.
//
// The leader opens a batch, which names records. Each controller copies them from its own state to its own store, so only ids
// pass through the log, and no store ever holds something uncommitted. When a quorum of voters has the batch on disk, the leader
// releases it, and Apply removes the records that have not changed since. A new leader finds the open batch in the state and goes on.
// A controller that has missed a batch, or lost its file, imports what it lacks from another.
//
// Invariants:
//   - A store's mark covers a batch only if the store has every released batch before it.
//   - A store answers for a view only if its mark covers the view's released batch.
//   - A record can be in the state and in a store at once. The state's version counts.
//
// The package never proposes a user's request and checks no access: package rpc/server does both.
//
// It is not meant for other programs.
package archive
