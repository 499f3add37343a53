package state

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// holdsOutputsOf marks the entries of the waiting index that lead from a job or array to the pending jobs that hold its outputs. The
// bit is above all job ids, and below the bit of singleton names.
const holdsOutputsOf = 1 << 32

// InputHolders returns the ids of the pending jobs that hold outputs of a job or array.
func (v *View) InputHolders(producer uint32) []uint32 {
	var ids []uint32
	on := holdsOutputsOf | uint64(producer)
	for w := range v.waiting.From(waiter{on: on}) {
		if w.on != on {
			break
		}
		ids = append(ids, w.Job)
	}
	return ids
}

// indexInputs updates the index for a job's change. Either record may be nil.
func (s *State) indexInputs(old, now *apiv1.Job) {
	s.replaceWaiters(holderKeys(old), holderKeys(now))
}

// holderKeys returns a key for each job or array whose outputs a pending job holds, sorted.
func holderKeys(job *apiv1.Job) []waiter {
	if job.GetStatus().GetState() != apiv1.JobState_JOB_STATE_PENDING {
		return nil
	}
	var keys []waiter
	for _, input := range job.Status.Inputs {
		keys = append(keys, waiter{holdsOutputsOf | uint64(input.JobId), Waiter{Job: job.Id}})
	}
	slices.SortFunc(keys, compareWaiters)
	return slices.Compact(keys)
}
