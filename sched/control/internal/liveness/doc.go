// Package liveness is what the leader knows about nodes being alive, and what it concludes from that. docs/dev/leases.md explains the
// protocol. Each node is in one State:
//
//	Healthy --> Overdue --> Silent --> Expired --> SelfFenced
//	                           |         ^ |
//	                           v         | v
//	                           +-----> Extended
//
// Time moves a node to the right, its witnesses' answers move it to and from Extended and to SelfFenced, and a granted Sync takes it
// back to Healthy from any state.
//
// A Tracker takes in Syncs (Hear, Grant) and answers of witnesses (Answer). Survey classifies the nodes, applies the outage limit and
// chooses commands and questions; PlanWitnesses keeps the witness sets complete. The package has no goroutine or I/O, and is
// given the present time, so the leader's loop and the tests in virtual time run the same code. It uses clustertime only to convert
// between the state's times and this machine's.
//
// A node failure passes between this package and fsm in this order:
//  1. Survey proposes that the node is suspect, and Apply stops placing work on it.
//  2. Survey proposes that the node is lost, and Apply ends the attempts there that self-fence.
//  3. The other nodes of those attempts confirm their cleanup, Apply makes the diagnosis, and the planner places the next attempts.
//  4. Survey proposes FenceNode once the node is SelfFenced, and Apply confirms its cleanup.
//  5. The launch barrier starts the next attempts.
//
// Invariants:
//   - A new leader assumes that every lease was granted when its term began.
//   - After a cold start nothing is placed on a node until it has reported, and no failure is charged to it.
//   - Only in SelfFenced does the passing of time confirm the cleanup of tasks that have started. For an attempt with a fence delay,
//     the witnesses must confirm instead that the node's deadline has been over for that long.
//   - While more nodes are overdue than Settings.lost_limit_percent allows, and for a lease and a fence window afterwards, silence alone
//     decides nothing. After a pause of one extension, the nodes whose witnesses confirm that they have self-fenced are handled.
package liveness
