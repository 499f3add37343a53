// Package agents is a controller's side of the agents' protocol: it admits joins, holds and answers Syncs, commits reports, passes
// beats to the leader, and tells silent agents where the controllers are.
//
// Invariants:
//   - A Sync is answered only from a state at or above what the agent has seen.
//   - A grant leaves only when the leader has committed an entry after receiving the beat, and this controller has applied it.
//   - Sessions and caches are lost with the process, and nothing depends on them but promptness.
//
// rpc/server registers it. It never decides that a node is lost or where work runs: sched/control does.
package agents
