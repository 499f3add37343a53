// Package controllermetrics has the metrics of a controller.
//
// Every controller reports on itself. Only the leader reports on the cluster (queue, nodes, jobs, recoveries, backups), so that a sum
// over controllers counts nothing twice. Counters about the cluster are part of the replicated state and continue across leaders.
//
// Invariant: a collection reads one immutable view and atomic values. It takes no lock of Raft, the control loops or the server: they
// report through observer hooks, and [Metrics.Run] samples what has no hook.
package controllermetrics
