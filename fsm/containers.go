package fsm

import (
	"slices"

	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
)

// failUncontainedAttempt ends an attempt if an agent of its first step was replaced, after the placement, by one without
// containers. It reports whether it did.
func (m *Machine) failUncontainedAttempt(a *apiv1.Attempt) bool {
	id, has := firstStepID(m.s.Job(a.JobId).Spec.Kind)
	if !has {
		return false
	}
	refusal := containers.CheckStep(&m.s.View, m.s.Step(a.JobId, a.Number, id))
	if refusal != nil {
		m.finishAttempt(a, ending{class: classLaunch, sentence: refusal.Sentence, exit: exit{signal: launchSignal}})
	}
	return refusal != nil
}

// pinImage keeps the first digest that a node of a job reports for an image. A job that has containerspec.MaxPins images gets no
// more, and the agent fails the step.
func (m *Machine) pinImage(node uint32, line *logv1.TaskReport, pin *apiv1.PinnedImage) *apiv1.ErrorDetail {
	if !containerspec.IsValidPin(pin) {
		return txn.Refuse("REPORT_MALFORMED", txn.JobSubject(line.JobId), "line %d of the journal has no image with a SHA-256 digest", line.JournalId)
	}
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil || (a.State != attemptPreparing && a.State != attemptRunning) {
		return nil
	}
	job := m.s.Job(line.JobId)
	if containerspec.Pin(job, pin.Image) != "" || len(job.Status.Images) >= containerspec.MaxPins {
		return nil
	}
	if _, index := holding(a, node); index < 0 {
		return nil
	}
	m.changeJob(job, func(s *apiv1.JobStatus) { s.Images = append(slices.Clone(s.Images), pin) })
	m.touchPlacement(a.Placement)
	return nil
}

// showStepProgress stores how far the images of preparing steps are. For the first step that is also why the job is CONFIGURING.
func (m *Machine) showStepProgress(reports []*logv1.StepProgress) {
	for _, report := range reports {
		step, refusal := m.liveStep(report.JobId, report.StepId, report.Fence)
		if refusal != nil || step.State != apiv1.StepState_STEP_STATE_PREPARING || step.Ending {
			continue
		}
		next := state.CopyStep(step)
		next.ProgressMessage, next.Revision = report.Message, m.rev
		m.s.PutStep(next)
		if m.s.Attempt(step.JobId, step.Attempt).State == attemptPreparing {
			m.changeJob(m.s.Job(step.JobId), func(s *apiv1.JobStatus) { s.Sentence = report.Message })
		}
	}
}
