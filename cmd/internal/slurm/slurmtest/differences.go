package slurmtest

import (
	"slices"
	"strings"
)

// Differences are the options that have an effect, but not quite Slurm's. The option references and the man pages print the notes.
var Differences = []struct{ Commands, Option, Note string }{
	{"sbatch srun salloc", "deadline", "a job still running then ends as DEADLINE"},
	{"sbatch srun salloc", "distribution", "Pack applies only to a step on all the job's nodes whose tasks are bounded by CPUs alone; otherwise it is ignored with a warning"},
	{"sbatch srun salloc", "exclusive", "user, mcs and topo are refused"},
	{"sbatch srun salloc", "hint", "memory_bound is ignored with a warning"},
	{"sbatch srun salloc", "licenses", "alternatives are refused"},
	{"sbatch srun salloc", "gpus-per-socket", "the GPUs need not be spread over the sockets"},
	{"sbatch srun salloc", "nodes", "of a list of counts only the smallest is used"},
	{"sbatch srun salloc", "oversubscribe", "it has no effect on scheduling"},
	{"sbatch srun salloc", "signal", "R: has no effect"},
	{"sbatch srun salloc", "threads-per-core", "more than 1 means all threads"},
	{"sbatch srun salloc", "tres-bind", "other GRES are refused"},
	{"sbatch srun salloc", "tres-per-task", "only GPUs are bound to tasks"},
	{"sbatch srun salloc", "uid", "root cannot submit for another user"},
	{"sbatch srun", "propagate", "Slurm's default is ALL"},
	{"sbatch srun", "test-only", "the estimate accounts for pending jobs"},
	{"sbatch", "get-user-env", "Slurm runs the login shell on the node"},
	{"sbatch", "requeue", "it turns on automatic recovery"},
	{"srun", "accel-bind", "network adapters are not bound"},
	{"srun", "cpu-bind", "binding by NUMA domain is refused"},
	{"srun", "kill-on-bad-exit", "Slurm's default is off"},
	{"srun", "label", "output files per task or node are then written on the host of srun"},
	{"srun", "mpi", "the default is pmix; --mpi=pmix also serves PMI-1 and PMI-2"},
	{"srun", "pty", "a file descriptor is refused"},
	{"squeue sinfo", "sort", "keys need commas"},
	{"sacctmgr", "json", "it prints Muster's API records"},
}

// FindDifference returns how the command's option differs from Slurm's, or "" if it does not.
func FindDifference(command, option string) string {
	for _, d := range Differences {
		if d.Option == option && slices.Contains(strings.Fields(d.Commands), command) {
			return d.Note
		}
	}
	return ""
}
