// Package personal runs one user's cluster inside a Slurm allocation, without root: `muster start` and `muster attach`.
//
// The coordinator (Start) launches one Slurm step with a member (RunMember) on every node, and talks to the members over that step's
// standard streams. Each member keeps an agent running, and the first three a controller each. The controllers' state is in the
// run directory on shared storage, so the next allocation continues the same cluster on other nodes.
// If the coordinator's node dies, one member stands in for it (deputy.go).
//
// On a login host, Submit queues an allocation that runs Start. Continue then queues each further one.
//
// Invariants:
//   - A run directory belongs to at most one live allocation. That is why the nodes of earlier ones may be fenced.
//   - Whoever can read the run directory is the cluster's admin. It and the agents' directories have the mode 0700.
//   - No daemon, command or task of the cluster sees the outer job's variables.
//   - A member kills all its descendants before it exits.
package personal
