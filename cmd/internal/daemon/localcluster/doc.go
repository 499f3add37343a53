// Package localcluster records the processes of a `muster dev` cluster in dev.json, and starts, signals and kills them.
//
// Invariants:
//   - A process is signalled only if its pid, its start time and the machine's boot are those that were recorded: a pid
//     that was given to somebody else is never touched. The caller and its ancestors are never touched either.
//   - Killing a node takes its agent, its supervisors and their tasks; its next start is a new boot (another declared
//     boot id), as after a power loss. Killing only the agent is no power loss.
//   - The machines of a local pool are agents that the leading controller starts and records (provider.go).
//   - dev.json is replaced atomically, by one command or controller at a time (dev.lock).
//
// It is called by package dev, and by the controller for NewProvider. It never parses what its processes log, except for the
// ready line of their contract.
package localcluster
