// Package node is the node agent. It runs the steps that the controllers order, reports their results, and renews the node's lease.
//
// One loop exchanges state with any controller (Sync). Another compares the desired state with what is on the node (Reconcile) and
// starts the actions that follow. Each step has a goroutine that prepares it and then follows its supervisor (package node/run).
// Everything that must outlast the agent is in files, so the agent may be killed at any moment. README.md describes the parts, their
// locks and goroutines, and the path of one step.
//
// Invariants:
//   - Tasks are executed at most once for a fence. A step's record is on disk before its supervisor is launched, and the
//     supervisor's marker before the first exec.
//   - Work that has started and is merely absent from the orders is reported, not ended. It ends by an order that names its fence,
//     by a later placement of the same job, or when a rollback of the controllers' state has lost it (internal/restore).
//   - Nothing starts without a valid lease. The lease runs on CLOCK_BOOTTIME from the sending of the Sync that obtained it.
//   - Self-fencing steps are killed at the fencing deadline, or their fence delay later. Peers that have no lease either can postpone that, but grant no lease.
//   - The end of a step is in the journal before it is reported, and is reported until it is acknowledged.
//   - The cleanup of an attempt is confirmed only when none of its processes is left, or when the controllers know that unkillable
//     ones keep its devices out of service (cgroups.go).
//   - A supervisor that hangs is continued, and then killed with its step (internal/runner).
//   - Two agents never share a directory. An agent or a lease keeper stops acting once the other has taken over.
//
// cmd/muster-agent runs it, and node/serve reads from it. It never decides where work runs, and never imports the state machine or
// the planner.
//
// It is not meant for other programs.
package node
