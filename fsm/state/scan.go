package state

import (
	"iter"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The scans below lend each job to the loop's body: the Job, its Spec and its Status are overwritten by the next
// iteration. Strings, lists and other submessages may be kept. To keep a job, look it up with View.Job.
// In a long queue that saves a kilobyte of garbage for each job; see packed.go.

// ScanJobs is Jobs with borrowed records.
func (v *View) ScanJobs(from uint32) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		var buffer jobBuffer
		for _, stored := range v.jobs.From(from) {
			if !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}

// ScanActiveJobs is ActiveJobsFrom with borrowed records.
func (v *View) ScanActiveJobs(from uint32) iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		var buffer jobBuffer
		for id := range v.active.From(from) {
			stored, _ := v.jobs.Get(id)
			if !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}

// ScanPendingJobs is PendingJobs with borrowed records.
func (v *View) ScanPendingJobs() iter.Seq[*apiv1.Job] {
	return func(yield func(*apiv1.Job) bool) {
		var buffer jobBuffer
		for key := range v.pending.All() {
			stored, _ := v.jobs.Get(uint32(key))
			if !yield(stored.read(&buffer)) {
				return
			}
		}
	}
}
