package recovery

import (
	"cmp"
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Inside is where a process runs, as its environment tells.
type Inside struct {
	// Job is the enclosing job; 0 outside of jobs.
	Job uint32
	// Attempt in which the process runs; 0 if it does not run on a node of that job (in salloc's shell, for example).
	Attempt uint32
	// Fence of that attempt; nil if there is none.
	Fence *apiv1.Fence
	// Rank of the task; nil in a batch script, and outside.
	Rank *uint32
}

// Find reads the environment; get is os.Getenv.
func Find(get func(string) string) Inside {
	number := func(name string) uint32 {
		n, err := strconv.ParseUint(get(name), 10, 32)
		if err != nil {
			return 0
		}
		return uint32(n)
	}
	in := Inside{Job: cmp.Or(number("SLURM_JOB_ID"), number("SLURM_JOBID"), number("MUSTER_JOB_ID"))}
	if in.Job == 0 || number("MUSTER_JOB_ID") != in.Job {
		return in
	}
	if in.Attempt = number("MUSTER_ATTEMPT"); in.Attempt == 0 {
		return in
	}
	in.Fence = &apiv1.Fence{Attempt: in.Attempt, Placement: number("MUSTER_PLACEMENT")}
	if n, err := strconv.ParseUint(get("MUSTER_INCARNATION"), 10, 64); err == nil {
		in.Fence.Incarnation = n
	}
	if get("SLURM_STEP_ID") != "" && get("SLURM_PROCID") != "" {
		in.Rank = new(number("SLURM_PROCID"))
	}
	return in
}

// AttemptOf returns the attempt of a job in which the process runs; 0 if it runs elsewhere.
func (in Inside) AttemptOf(job uint32) uint32 {
	if in.Job != job {
		return 0
	}
	return in.Attempt
}
