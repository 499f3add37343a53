// Package simulated is a node agent without a machine, for benchmarks that run thousands of agents against real controllers.
//
// It joins, chooses controllers, retries, keeps its lease and asks its witnesses with the real agent's own packages.
// It follows orders with package reconcile, and answers srun with package serve. Every action succeeds at once: a step of the command
// `true` exits with 0 as it starts, and any other step runs until it is ended. It starts no process and writes no file, and it relays
// no Syncs.
//
// It is not meant for other programs.
package simulated
