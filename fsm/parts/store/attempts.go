package store

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// ChangeAttempt stores a changed attempt.
func (s *Store) ChangeAttempt(a *apiv1.Attempt, change func(*apiv1.Attempt)) *apiv1.Attempt {
	next := state.CopyAttempt(a)
	next.Revision = s.Revision
	change(next)
	s.State.PutAttempt(next)
	return next
}

// ChangeMembership stores an edit that changes no node.
func (s *Store) ChangeMembership(a *apiv1.Attempt, edit func(*apiv1.NodeMembership)) {
	s.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.Membership = CopyMembership(a.Membership)
		edit(a.Membership)
	})
}

// CopyMembership shares the lists. old may be nil.
func CopyMembership(old *apiv1.NodeMembership) *apiv1.NodeMembership {
	return state.CopyNodeMembership(cmp.Or(old, &apiv1.NodeMembership{}))
}

// LastAttempt returns the current or last attempt of a job, or nil.
func (s *Store) LastAttempt(job *apiv1.Job) *apiv1.Attempt {
	return s.State.Attempt(job.Id, job.Status.Attempt)
}

// AttemptOf returns the attempt whose present placement a fence names, or nil.
func (s *Store) AttemptOf(job uint32, f *apiv1.Fence) *apiv1.Attempt {
	a := s.State.Attempt(job, f.GetAttempt())
	if a == nil || a.Fence.Incarnation != f.GetIncarnation() || a.Fence.Placement != f.GetPlacement() {
		return nil
	}
	return a
}

// AttemptFrom returns the attempt that a line is about; nil unless its node still has a part in it.
func (s *Store) AttemptFrom(node uint32, line *logv1.TaskReport) *apiv1.Attempt {
	if a := s.AttemptOf(line.JobId, line.Fence); slices.Contains(a.GetUnaccounted(), node) {
		return a
	}
	return nil
}

// TouchPlacement marks the desired sets of a placement's nodes as changed.
func (s *Store) TouchPlacement(p *apiv1.Placement) {
	for _, g := range p.GetGroups() {
		for _, n := range g.Nodes {
			s.State.Touch(n)
		}
	}
}

// TouchAttempt marks the desired sets of all nodes that have not accounted for an attempt as changed.
func (s *Store) TouchAttempt(a *apiv1.Attempt) {
	for _, n := range a.Unaccounted {
		s.State.Touch(n)
	}
}

// LiveAttemptsOn returns the live attempts that have a node. An attempt of which only a leftover is there does not count.
func (s *Store) LiveAttemptsOn(number uint32) []*apiv1.Attempt {
	return slices.DeleteFunc(slices.Collect(s.State.NodeAttempts(number)), func(a *apiv1.Attempt) bool {
		_, index := records.HeldOn(a, number)
		return index < 0 || a.State != records.AttemptPreparing && a.State != records.AttemptRunning
	})
}

// CurrentStep returns a step of the job's current attempt that has not ended.
func (s *Store) CurrentStep(job *apiv1.Job, id uint32) (*apiv1.Step, *apiv1.ErrorDetail) {
	step := s.State.Step(job.Id, job.Status.Attempt, id)
	if step == nil {
		return nil, txn.Refuse("STEP_UNKNOWN", records.StepSubject(job.Id, id), "job %d has no %s now", job.Id, records.StepSubject(job.Id, id))
	}
	if state.StepEnded(step.State) {
		return nil, txn.Refuse("STEP_ENDED", records.StepSubject(job.Id, id), "%s has ended already", records.StepSubject(job.Id, id))
	}
	return step, nil
}

// LiveStep returns a step of the attempt that a fence names, if it has not ended.
func (s *Store) LiveStep(job, id uint32, fence *apiv1.Fence) (*apiv1.Step, *apiv1.ErrorDetail) {
	a := s.AttemptOf(job, fence)
	if a == nil {
		return nil, RefuseStaleFence(job, fence)
	}
	step := s.State.Step(job, a.Number, id)
	if step == nil {
		return nil, txn.Refuse("STEP_UNKNOWN", records.StepSubject(job, id), "attempt %d of job %d has no %s", a.Number, job, records.StepSubject(job, id))
	}
	if state.StepEnded(step.State) {
		return nil, txn.Refuse("STEP_ENDED", records.StepSubject(job, id), "%s has ended already", records.StepSubject(job, id))
	}
	return step, nil
}

// RefuseStaleFence refuses a fencing token that is not the attempt's present one.
func RefuseStaleFence(job uint32, f *apiv1.Fence) *apiv1.ErrorDetail {
	return txn.Refuse("FENCE_STALE", txn.JobSubject(job), "attempt %d, placement %d of job %d is not the present one", f.GetAttempt(), f.GetPlacement(), job)
}
