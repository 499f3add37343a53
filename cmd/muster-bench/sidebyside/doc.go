// Package sidebyside runs the same user-level work on Slurm and on Muster, on one machine: `muster bench slurm`.
//
// Both clusters have 4 declared nodes of 16 CPUs and 8 GPUs on loopback. Slurm has one controller and its default
// scheduler settings. Muster has three controllers with production timing. It is measured again with one controller,
// which shows what replication costs on shared cores; no ratio is required of that.
//
// Invariants:
//   - Only one cluster runs at a time, and every round starts fresh clusters.
//   - Both clusters get the same command lines from the same code. Only the API clients and the row of `muster jobs` differ.
//   - A figure counts only after its work was verified: the output, or the jobs in the queue.
//   - Slurm uses a private directory, munge key and ports. A Slurm that is configured on the machine is never contacted.
//   - No process or file is left behind, also after an error or an interrupt.
package sidebyside
