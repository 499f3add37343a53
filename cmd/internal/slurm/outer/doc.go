// Package outer divides a job's options between a site's Slurm and the cluster that `muster start` runs in one of its
// allocations.
//
// Request makes the options of the allocation. Adapt makes sbatch, srun and salloc inside it drop what that allocation
// has satisfied.
//
// Invariants:
//   - Without Variable, no command changes.
//   - A name that the inner cluster has, such as one of its own partitions, is never dropped.
//   - An option that neither Muster nor a plugin of the site knows stays an error.
//
// It never runs a command of Slurm.
package outer
