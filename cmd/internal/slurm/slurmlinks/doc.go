// Package slurmlinks creates and finds the Slurm-named commands (sbatch, srun, …), which are symbolic links to muster-slurm
// and muster-srun.
//
// It replaces a file that is not such a link only when asked to: the file may be a program of Slurm.
package slurmlinks
