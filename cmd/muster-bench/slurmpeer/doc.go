// Package slurmpeer runs a real Slurm cluster on one machine, to compare Muster with it. The benchmarks and the tests
// in e2e/slurm/differential use it.
//
// Invariants:
//   - The cluster has a private directory, munge key, database and ports. A Slurm that is configured on the machine is never contacted.
//   - Each daemon has PID, mount and UTS namespaces of its own, so Stop leaves no process behind, not even a task.
//
// It is not meant for other programs.
package slurmpeer
