// Package handover decides which process acts for a node: the agent, or the lease keeper that the watchdog starts when the agent
// has crashed or hangs. The shared memory and the watchdog are in package node/run/standby.
//
// Invariants:
//   - Once Superseded is true, the process must not apply responses, write reports or kill steps.
//   - The agent sends a heartbeat only after its status function has returned, so a deadlocked agent is replaced.
//   - A keeper never removes the socket of an agent of an older release.
//   - A keeper reports the GPU conditions that the agent last recorded, since it does not probe GPUs.
//
// A Handover needs no lock: it is fixed after its construction, except for atomics and the record that RunAgent owns.
package handover
