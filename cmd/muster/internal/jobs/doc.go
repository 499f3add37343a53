// Package jobs has the commands that submit, show and change jobs.
//
// The job options are declared in the table of cmd/internal/slurm/submit, which sbatch and srun share. An interrupted `muster run`
// cancels its job.
//
// It is called by cmd/muster. It never reads #SBATCH lines.
package jobs
