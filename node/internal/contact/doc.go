// Package contact carries the agent's calls to the controllers. It decides when, to which controller and by which route a Join or
// a Sync is sent. What a Sync contains, and what its response means, is left to package node.
//
// A Sync is a long poll: the controller holds it until it has news. The agent sends another one as soon as it has news itself, so
// several may be in flight. An idle agent with witnesses rests between Syncs instead, and the controller wakes it (pace.go).
// When no controller can be reached directly, Syncs are relayed through another node's agent.
//
// Invariants:
//   - Only the newest Sync is followed by another, so there is one chain of Syncs.
//   - Every successful response is applied, also one that arrives after the client has turned to another controller.
//   - No goroutine outlives RunSync, and no lock is held during a call.
//
// The goroutine that calls Join and RunSync owns all state, except the atomic choice of the route.
package contact
