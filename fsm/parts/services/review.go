package services

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// ReviewRoles does what the leader has found to be due.
func (m *Manager) ReviewRoles(c *logv1.ReviewRoles) *logv1.Result {
	a := m.AttemptOf(c.JobId, c.Fence)
	if a == nil {
		return txn.Refused(store.RefuseStaleFence(c.JobId, c.Fence))
	}
	m.QueueReview(a.JobId, a.Number)
	return &logv1.Result{Attempt: a.Number}
}

// Review runs at the end of a command, until nothing is due. Each plan may end steps, whose diagnoses may lead to another plan.
func (m *Manager) Review() {
	for len(m.due) > 0 {
		job, number := state.UnpackAttempt(m.due[0])
		m.due = slices.Delete(m.due, 0, 1)
		for index := range m.State.Job(job).GetSpec().GetRoles() {
			if a := m.State.Attempt(job, number); a.GetState() == records.AttemptRunning {
				r := rolestate.At(m.View(), a, index)
				m.carryOut(r, r.Plan(m.Now()))
			}
		}
		m.showReadiness(m.State.Attempt(job, number))
		m.Failures.ReviewDiagnoses()
	}
}

// Forget drops the reviews that came too late in a command, because no queue may outlast one. The leader proposes them again.
func (m *Manager) Forget() { m.due = nil }

func (m *Manager) carryOut(r *rolestate.Role, plan rolestate.Plan) {
	if plan.State != nil {
		m.StoreState(r, plan.State)
	}
	if plan.EndsUpdate {
		m.changeRole(r, func(role *apiv1.JobRole) {
			if plan.State.UpdateMessage == "" {
				role.Args = role.NextArgs
			}
			role.NextArgs = nil
		})
	}
	for _, stop := range plan.Stops {
		m.stop(stop)
	}
	if len(plan.Released) > 0 {
		m.release(r, plan.Released)
	}
	m.followScale(rolestate.At(m.View(), m.State.Attempt(r.Attempt.JobId, r.Attempt.Number), r.Index))
	if plan.Failure == "" {
		return
	}
	end := outcome.Ending{Class: records.ClassUserCode, Message: plan.Failure, Exit: outcome.Exit{Code: 1}}
	if step := plan.FailedStep; step != nil && step.State != apiv1.StepState_STEP_STATE_COMPLETED {
		end.Class = outcome.ClassOf(step.State)
	}
	m.Attempts.Finish(m.State.Attempt(r.Attempt.JobId, r.Attempt.Number), end)
}

// stop ends a replica's step. Its diagnosis tells srun to create the step again.
func (m *Manager) stop(stop rolestate.Stop) {
	if stop.HasHung {
		step := m.Attempts.OrderStepEnd(stop.Step, apiv1.StepState_STEP_STATE_FAILED, stop.Message)
		m.Failures.StoreGroupDiagnosis(step, diagnosis.With(&apiv1.Diagnosis{Symptom: records.ClassHang}))
		return
	}
	m.Failures.StoreGroupDiagnosis(m.Attempts.OrderStepEnd(stop.Step, apiv1.StepState_STEP_STATE_CANCELLED, stop.Message), &apiv1.Diagnosis{
		Symptom: records.ClassPreemption, Failure: records.ClassPreemption, CauseMessage: stop.Message,
		Action: records.ActionInPlace, ActionMessage: "it was stopped on purpose",
	})
}

// release gives the nodes of replicas back, and ends the other steps that run there.
func (m *Manager) release(r *rolestate.Role, nodes []uint32) {
	message := fmt.Sprintf("the role %s released %s", r.Name, m.FoldNames(nodes))
	m.Attempts.ReleaseNodes(m.State.Attempt(r.Attempt.JobId, r.Attempt.Number), nodes, message)
}

// showReadiness keeps JobStatus.services_ready, on which other jobs may depend. Finish clears it.
func (m *Manager) showReadiness(a *apiv1.Attempt) {
	if a.GetState() != records.AttemptRunning {
		return
	}
	job, isReady := m.State.Job(a.JobId), rolestate.AreServicesReady(rolestate.All(m.View(), a))
	if job.Status.ServicesReady != isReady {
		m.ChangeJob(job, func(s *apiv1.JobStatus) { s.ServicesReady = isReady })
	}
}
