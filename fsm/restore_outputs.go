package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/publication"
)

// Outputs are stored by the controllers only, so a restore loses the newest ones. An attempt's first node remembers when the attempt
// published, and reports that with its end. An attempt with lost outputs does not complete its job, so no dependent gets outdated values.

// notePublication records that an attempt publishes in this entry. The caller stores the attempt.
func (m *Machine) notePublication(a *apiv1.Attempt) {
	if m.s.Level() < level.Restores {
		return
	}
	a.Publications = publication.Merge(a.Publications, []*apiv1.Revision{m.rev})
	m.s.Touch(a.Placement.Groups[0].Nodes[0])
}

// noteLostOutputs marks a running attempt if its node has heard of publications that the state lacks.
func (m *Machine) noteLostOutputs(a *apiv1.Attempt, heard []*apiv1.Revision) *apiv1.Attempt {
	if a.State != attemptRunning || !publication.Lacks(a.Publications, heard) {
		return a
	}
	next := state.CopyAttempt(a)
	next.Revision, next.OutputsLost = m.rev, true
	m.s.PutAttempt(next)
	return next
}

// doubtSuccess changes the successful end of an attempt with lost outputs. The job is held, or fails if it cannot be requeued.
func (m *Machine) doubtSuccess(a *apiv1.Attempt, e ending) ending {
	if !a.OutputsLost || e.class != apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return e
	}
	cause := fmt.Sprintf("attempt %d exited with code 0, but outputs that it published were lost", a.Number)
	job := m.s.Job(a.JobId)
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH || !job.Spec.Requeue {
		e.class, e.sentence = classHardware, cause+" in a restore"
		return e
	}
	e.class, e.sentence = classRequeued, "held after a restore: "+cause+"; release it to run it again, or cancel it"
	m.changeJob(job, func(s *apiv1.JobStatus) { s.Held, s.RestoreHold = heldByUser, holdStarted })
	return e
}

// adoptInputs gives an adopted job the inputs with which it was started. If one is lost, the job cannot be requeued: it would
// continue with other values.
func (m *Machine) adoptInputs(job *apiv1.Job, c *logv1.AdoptAttempt) {
	reported := c.Job.Status.Inputs
	if len(reported) == 0 && len(job.Status.Inputs) == 0 {
		return
	}
	supplied := map[string][]byte{}
	for _, data := range c.Blobs {
		supplied[blobs.HashContents(data)] = data
	}
	var inputs []*apiv1.JobInput
	for _, input := range reported[:min(len(reported), outputs.MaxInputs)] {
		switch data := supplied[input.Blob]; {
		case m.s.Blob(input.Blob) != nil:
			blobs.Hold(m.tx(), input.Blob)
		case len(data) > 0:
			blobs.KeepGenerated(m.tx(), data)
		default:
			continue
		}
		inputs = append(inputs, input)
	}
	slices.SortStableFunc(inputs, outputs.CompareInputs)
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		outputs.DropInputs(m.tx(), s, func(*apiv1.JobInput) bool { return true })
		s.Inputs = inputs
		if len(inputs) < len(reported) {
			m.forbidRequeue(spec, s, warnInputsLost)
		}
	})
}
