// Package recovery reads the options with which a user says how a job survives failures, and writes what became of it: the same words in
// muster, sbatch, srun and salloc.
//
// Invariants: every option changes the specification or is refused with the possible values; options that together change nothing are
// refused, too. Nothing is filled in that was not asked for, so that a job without these options is accepted by older controllers.
//
// It is called by cmd/muster and by the commands of cmd/internal/slurm. It reads no file but that of --policy, and talks to the cluster only
// to queue jobs again (Requeue).
package recovery
