// Package runner speaks with the supervisor of one step. A Runner keeps the connection, delivers what the agent has ordered, also over
// a new connection, and kills a supervisor that hangs or outlives the step's end or fencing deadline.
//
// Invariants:
//   - It starts the tasks only when its Owner says so, and never after an end has been ordered.
//   - The deadline that a start was decided under reaches the supervisor before that start.
//   - A supervisor that may have been killed is not returned to the pool.
//   - Its lock is not held while it calls its Owner or the supervisor. So the agent may call it under its own lock.
package runner
