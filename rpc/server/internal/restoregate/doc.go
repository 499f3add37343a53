// Package restoregate tells a caller to ask again whose job or step may yet be adopted after a restore. A final refusal would end
// an srun or a script.
//
// Invariant: it refuses only with BEHIND, which clients retry, and never in a cluster that was not restored.
//
// rpc/server, jobquery and jobchange call it. It never waits, and adopts nothing: the leader does that from the nodes' inventories.
package restoregate
