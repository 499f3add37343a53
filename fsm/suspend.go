package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/suspension"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
)

// A suspended attempt stays the owner of everything that it has, and lends CPUs. It is suspended by the command that places the borrower, and goes on
// with the command by which the last borrower gives them back: in neither case is there a moment in which a third job could take them.

// cpusOn returns the CPUs of an attempt on a node of which it is an owner.
func cpusOn(a *apiv1.Attempt, node uint32) []uint64 {
	if l := keptOn(a, node); l != nil {
		return l.CpuMask
	}
	if h, _ := holding(a, node); h != nil {
		return h.cpus
	}
	return nil
}

// lends reports whether an attempt was suspended for a job, and has not gone on since.
func lends(a *apiv1.Attempt, job uint32) bool { return slices.Contains(a.Suspension.GetForJobs(), job) }

// ranS is for how many seconds an attempt has run until a time.
func ranS(a *apiv1.Attempt, until *timestamppb.Timestamp) int64 {
	return until.GetSeconds() - a.StartTime.GetSeconds() - suspension.Total(a.Suspension, until.AsTime()).Milliseconds()/1000
}

// checkSuspends checks that the jobs whose CPUs a placement takes are suspended for its job.
func (m *Machine) checkSuspends(p *logv1.Place) *apiv1.ErrorDetail {
	for _, id := range p.Suspends {
		a := m.s.Attempt(id, m.s.Job(id).GetStatus().GetAttempt())
		if a.GetState() != attemptRunning || NoticeOf(a) != nil {
			return txn.Refuse("PREEMPTION_OVER", txn.JobSubject(id), "job %d does not run, or is saving before its end; it cannot be suspended", id)
		}
		if refusal := m.checkVictim(a, p.JobId, true); refusal != nil {
			return refusal
		}
	}
	return nil
}

// withoutLenders takes those who lend to a placement out of a node's other owners, and their CPUs out of those that are taken. Who was suspended before,
// and is not named, keeps its CPUs but does not count as sharing the node.
func (c *placementCheck) withoutLenders(n *apiv1.Node, taken, others []uint64) (cpus, owners []uint64) {
	for _, owner := range others {
		a := c.m.s.Attempt(state.UnpackAttempt(owner))
		if a.State == attemptRunning && slices.Contains(c.suspends, a.JobId) {
			continue
		}
		cpus = shape.Union(cpus, shape.Common(taken, cpusOn(a, n.Number)))
		if len(a.Suspension.GetForJobs()) == 0 {
			owners = append(owners, owner)
		}
	}
	return cpus, owners
}

// borrow suspends jobs for one that was placed on their CPUs.
func (m *Machine) borrow(by uint32, lenders []uint32) {
	for _, id := range lenders {
		a := m.lastAttempt(m.s.Job(id))
		jobs := append(slices.Clone(a.Suspension.GetForJobs()), by)
		slices.Sort(jobs)
		m.suspend(a, slices.Compact(jobs), a.Suspension.GetByOperator())
		m.lenders = append(m.lenders, state.PackAttempt(id, a.Number)) // One that was named in vain goes on at once.
	}
}

// returnCPUs counts the CPUs of a node anew, which an owner has left that had some in common with another.
func (m *Machine) returnCPUs(n *apiv1.Node) {
	n.CpusAllocatedMask, n.CpusLentMask = nil, nil
	for _, owner := range n.Owners {
		cpus := cpusOn(m.s.Attempt(state.UnpackAttempt(owner)), n.Number)
		n.CpusLentMask = shape.Union(n.CpusLentMask, shape.Common(n.CpusAllocatedMask, cpus))
		n.CpusAllocatedMask = shape.Union(n.CpusAllocatedMask, cpus)
	}
}

// borrowers returns those of the jobs that an attempt was suspended for which still have CPUs of it.
func borrowers(v *View, a *apiv1.Attempt) []uint32 {
	if len(a.Suspension.GetForJobs()) == 0 {
		return nil
	}
	nodes := slices.Clone(a.Unaccounted)
	for _, l := range a.Kept {
		nodes = append(nodes, l.Node)
	}
	var jobs []uint32
	for _, node := range nodes {
		for _, owner := range v.Node(node).Owners {
			job, number := state.UnpackAttempt(owner)
			if lends(a, job) && !slices.Contains(jobs, job) && shape.Overlap(cpusOn(a, node), cpusOn(v.Attempt(job, number), node)) {
				jobs = append(jobs, job)
			}
		}
	}
	slices.Sort(jobs)
	return jobs
}

// resumeLenders lets the attempts go on that have their CPUs back, when a command is applied.
func (m *Machine) resumeLenders() {
	slices.Sort(m.lenders)
	for _, owner := range slices.Compact(m.lenders) {
		a := m.s.Attempt(state.UnpackAttempt(owner))
		if a.GetState() != attemptRunning {
			continue
		}
		if left := borrowers(&m.s.View, a); len(left) < len(a.Suspension.GetForJobs()) {
			m.suspend(a, left, a.Suspension.ByOperator)
		}
	}
	m.lenders = m.lenders[:0]
}

// suspendJob suspends or resumes a job because an operator says so. Repeating it changes nothing.
func (m *Machine) suspendJob(job *apiv1.Job, suspended bool) *apiv1.ErrorDetail {
	a, subject := m.lastAttempt(job), txn.JobSubject(job.Id)
	switch s := a.GetSuspension(); {
	case !access.IsOperator(&m.s.View, m.cmd.Principal):
		return txn.Refuse("PERMISSION_DENIED", subject, "only an operator can suspend or resume job %d", job.Id)
	case a.GetState() != attemptRunning:
		return txn.Refuse("JOB_NOT_RUNNING", subject, "job %d does not run; only running jobs are suspended and resumed", job.Id)
	case suspended && job.Status.NumGpus > 0 && m.s.Level() < level.GPUSuspension:
		return txn.Refuse("JOB_HAS_GPUS", subject, "job %d has GPUs, and its memory would stay there; use `scontrol requeuehold` instead", job.Id)
	case suspended != s.GetByOperator():
		m.suspend(a, s.GetForJobs(), suspended)
	case !suspended && suspension.Holds(s):
		return txn.Refuse("JOB_LENDS", subject, "job %d is %s", job.Id, job.Status.Sentence)
	}
	return nil
}

// suspend stores for which jobs a running attempt is suspended, and whether by an operator. With neither it goes on.
func (m *Machine) suspend(a *apiv1.Attempt, jobs []uint32, byOperator bool) {
	s := &apiv1.Suspension{Since: a.Suspension.GetSince(), BeforeMs: a.Suspension.GetBeforeMs(), ForJobs: jobs, ByOperator: byOperator}
	if s.Since == nil {
		s.Since = m.now()
	}
	sentence := ""
	switch {
	case byOperator:
		sentence = "suspended until an operator resumes it"
	case len(jobs) == 1:
		sentence = fmt.Sprintf("suspended until job %d gives its CPUs back", jobs[0])
	case len(jobs) > 1:
		sentence = fmt.Sprintf("suspended until job %d and %d more give its CPUs back", jobs[0], len(jobs)-1)
	default:
		s = lifted(s, m.now())
	}
	next := state.CopyAttempt(a)
	next.Suspension, next.Revision = s, m.rev
	m.s.PutAttempt(next)
	m.changeJob(m.s.Job(a.JobId), func(status *apiv1.JobStatus) { status.Suspension, status.Sentence = s, sentence })
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		m.followSuspension(step)
	}
	m.touchAttempt(next)
}

// followSuspension stops or restarts a step's clock with that of its attempt.
func (m *Machine) followSuspension(step *apiv1.Step) {
	hasOwnClock := m.s.Level() >= level.TrueFigures && step.Id != BatchStep && step.StartTime != nil
	isSuspended := suspension.Holds(m.s.Attempt(step.JobId, step.Attempt).GetSuspension())
	if !hasOwnClock || suspension.Holds(step.Suspension) == isSuspended {
		return
	}
	next := state.CopyStep(step)
	next.Suspension, next.Revision = lifted(step.Suspension, m.now()), m.rev
	if isSuspended {
		next.Suspension = &apiv1.Suspension{Since: m.now(), BeforeMs: step.Suspension.GetBeforeMs()}
	}
	m.s.PutStep(next)
}

// lifted returns a suspension that is over at a time. For whom it was stays known: an attempt that ends does so beside them.
func lifted(s *apiv1.Suspension, at *timestamppb.Timestamp) *apiv1.Suspension {
	if !suspension.Holds(s) {
		return s
	}
	return &apiv1.Suspension{BeforeMs: uint64(suspension.Total(s, at.AsTime()).Milliseconds()), ForJobs: s.ForJobs}
}
