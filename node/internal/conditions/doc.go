// Package conditions holds the node conditions that the agent reports in each Sync, and runs the agent's built-in checks.
//
// A Set has the current conditions of each owner (the agent, GPUs, storage, and so on). SelfCheck is the owner "agent": its directory,
// clock skew, missing cgroups and unkillable processes. Retest runs the checks that the controllers ask for after a failure was
// charged to the node. The site's own check programs are in package node/health.
//
// Invariants:
//   - A Set is incomplete until every required owner has reported once, so a restarted agent clears no condition by mistake.
//   - A condition keeps its Since while its code and severity stay the same.
//   - An unkillable process keeps its CPUs and GPUs out of service until it exits, also across restarts of the agent.
//
// Each type has its own lock and calls out only after releasing it.
package conditions
