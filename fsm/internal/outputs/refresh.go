package outputs

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// A job's inputs are copies of its dependencies' outputs. The copies follow the dependencies until the job starts, and again when a
// finished job is requeued. They stay the same across restarts, so that one run never mixes two sets of values.

// HasInputFrom reports whether a job holds outputs of another.
func HasInputFrom(job, producer *apiv1.Job) bool {
	wanted := inputOf(producer)
	return slices.ContainsFunc(job.Status.Inputs, func(input *apiv1.JobInput) bool { return CompareInputs(input, wanted) == 0 })
}

// ReplaceInput puts the present outputs of a producer in place of its earlier ones, in s, the next status of a job.
func ReplaceInput(tx txn.Tx, job *apiv1.Job, s *apiv1.JobStatus, producer *apiv1.Job) {
	replaced := inputOf(producer)
	DropInputs(tx, s, func(input *apiv1.JobInput) bool { return CompareInputs(input, replaced) == 0 })
	if IsProducerFor(producer, job) {
		GiveInputs(tx, s, []*apiv1.Job{producer})
	}
}

// RefreshInputs gives a finished job that is requeued the present outputs of its dependencies.
func RefreshInputs(tx txn.Tx, job *apiv1.Job, s *apiv1.JobStatus) {
	if tx.State.Level() < level.FreshInputs {
		return
	}
	DropInputs(tx, s, func(input *apiv1.JobInput) bool {
		producer := tx.State.Job(input.JobId)
		if input.ArrayIndex != nil {
			producer = tx.State.Element(input.JobId, *input.ArrayIndex)
		}
		return producer.GetStatus().GetState() == apiv1.JobState_JOB_STATE_COMPLETED && producer.Status.OutputsBlob == ""
	})
	var producers []*apiv1.Job
	for _, d := range job.Spec.Dependencies {
		producers = append(producers, FindProducers(tx.View(), job, dependency.Of(d))...)
	}
	GiveInputs(tx, s, producers)
}

// ForgetInputs drops the outputs of a job's former dependencies. The new ones hand theirs over as they are met.
func ForgetInputs(tx txn.Tx, s *apiv1.JobStatus) {
	if tx.State.Level() >= level.FreshInputs {
		DropInputs(tx, s, func(*apiv1.JobInput) bool { return true })
	}
}

// DropInputs removes the inputs that isOutdated selects from the next status of a job.
func DropInputs(tx txn.Tx, s *apiv1.JobStatus, isOutdated func(*apiv1.JobInput) bool) {
	var kept []*apiv1.JobInput
	for _, input := range s.Inputs {
		if isOutdated(input) {
			blobs.DropGenerated(tx, input.Blob)
		} else {
			kept = append(kept, input)
		}
	}
	s.Inputs = kept
}
