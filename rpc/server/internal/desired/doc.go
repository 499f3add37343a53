// Package desired says what a node shall do: the attempts and steps in the answer to a Sync.
//
// Invariant: the orders are a pure function of a view and the node's number, so every controller gives the same answer.
//
// Package agents calls it, and simulations do through server.Desired. It never reads a clock, and knows nothing of sessions or leases.
package desired
