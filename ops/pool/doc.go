// Package pool is the leader's loop that calls the providers of node pools. It carries out what package lifecycle
// decides: it commits a step, calls the provider, and commits the outcome.
//
// Invariants:
//   - Each pool has its own goroutine and its own bounds on calls, so a slow provider delays no other pool.
//   - The loop remembers only the outcomes of its own calls. The state is enough for the next leader.
//   - Join tokens are derived from the CA's key, so every leader gets the same secret, and none is stored or logged.
//   - Without pools the loop only looks at the configuration, once a second at most.
//
// muster-controller runs it for each leader term, and chooses the providers.
//
// It is not meant for other programs.
package pool
