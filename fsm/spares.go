package fsm

import (
	"cmp"
	"slices"
	"sort"

	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// runningAttempt returns the attempt that a fence names, unless it is not running.
func (m *Machine) runningAttempt(job uint32, fence *apiv1.Fence) (*apiv1.Attempt, *apiv1.ErrorDetail) {
	a := m.attemptOf(job, fence)
	switch {
	case a == nil:
		return nil, staleFence(job, fence)
	case a.State != attemptRunning:
		return nil, txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job), "attempt %d of job %d is not running", a.Number, job)
	}
	return a, checkRestoreSettled(&m.s.View, job)
}

// changeSpares adds spare nodes to a running attempt, and releases others.
func (m *Machine) changeSpares(c *logv1.ChangeSpares) *logv1.Result {
	a, refusal := m.runningAttempt(c.JobId, c.Fence)
	if refusal == nil {
		refusal = m.checkJoining(a, c.Add, nil)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	offered := slotsOf(c.Add)
	allowed := sort.Search(len(offered), func(i int) bool { return m.checkUse(a, withSpares(a, offered[:i+1])) != nil })
	if allowed == 0 && len(offered) > 0 {
		return txn.Refused(m.checkUse(a, withSpares(a, offered[:1])))
	}
	next := withSpares(m.chargeUse(a, m.now(), false), offered[:allowed])
	next.Revision = m.rev
	for _, s := range offered[:allowed] {
		m.takeDevices(s.node, state.PackAttempt(a.JobId, a.Number), s.share)
	}
	m.s.PutAttempt(next)
	released := setOf(c.Release)
	m.dropKept(next, func(l *apiv1.Leftover) bool { return released[l.Node] })
	return &logv1.Result{Attempt: a.Number}
}

// withSpares returns a copy of an attempt with further spares.
func withSpares(a *apiv1.Attempt, spares []slot) *apiv1.Attempt {
	next := state.CopyAttempt(a)
	next.Kept = slices.Clone(a.Kept)
	for _, s := range spares {
		next.Kept = append(next.Kept, &apiv1.Leftover{
			Node: s.node, Placement: a.Fence.Placement, Epoch: s.epoch,
			CpuMask: s.share.CpuMask, GpuMask: s.share.GpuMask, MemoryMb: s.share.MemoryMb, Gres: s.share.Gres,
		})
	}
	return next
}

// checkJoining checks nodes that are to join a running attempt, as Place would. spares are those of the attempt that may be among them.
func (m *Machine) checkJoining(a *apiv1.Attempt, joining *apiv1.Placement, spares []*apiv1.Leftover) *apiv1.ErrorDetail {
	job := m.s.Job(a.JobId)
	if len(shape.Nodes(joining)) != len(joining.GetEpochs()) || countNodes(joining) != len(joining.GetEpochs()) {
		return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(job.Id), "the nodes for job %d are not distinct, or lack their epochs", job.Id)
	}
	p := &logv1.Place{JobId: job.Id, Attempt: a.Number, Placement: joining, Partition: job.Status.Partition, Reservation: a.Reservation}
	if refusal := cmp.Or(m.checkPartitionOf(p), containers.CheckPlacement(&m.s.View, p, job)); refusal != nil {
		return refusal
	}
	check := placementCheck{
		m: m, job: job, partition: m.s.Partition(p.Partition),
		components: shape.Components(job.Spec.Resources), seen: map[uint32]bool{}, busy: setOf(a.Unaccounted),
		keeper: state.PackAttempt(a.JobId, a.Number), kept: map[uint32]*apiv1.Leftover{},
	}
	for _, l := range a.Kept {
		check.busy[l.Node] = true
	}
	for _, l := range spares {
		check.busy[l.Node], check.kept[l.Node] = false, l
	}
	var refusal *apiv1.ErrorDetail
	if check.reserved, refusal = m.reservations.ScopeOf(&m.s.View, p, m.withTimeLeft(job, a), a, runs.LeewayOf(&m.s.View, job)); refusal != nil {
		return refusal
	}
	if refusal := check.nodes(joining); refusal != nil {
		return refusal
	}
	members := records.NodesOf(a.Placement)
	staying := slices.DeleteFunc(slices.Clone(members), func(node uint32) bool { return hasReasonToLeave(&m.s.View, a, node) })
	return gang.CheckJoiningNetwork(&m.s.View, job, members, staying, shape.Nodes(joining))
}

func countNodes(p *apiv1.Placement) (count int) {
	for _, g := range p.GetGroups() {
		count += len(g.Nodes)
	}
	return count
}

// withTimeLeft returns a copy of a job whose time limit is what its running attempt has left.
func (m *Machine) withTimeLeft(job *apiv1.Job, a *apiv1.Attempt) *apiv1.Job {
	if a.TimeLimitS == Unlimited || a.TimeLimitS == 0 {
		return job
	}
	rest := state.CopyJob(job)
	rest.Status = state.CopyJobStatus(job.Status)
	rest.Status.TimeLimitS = uint32(max(1, int64(a.TimeLimitS)-ranS(a, m.now())))
	return rest
}

// checkUse says which limit a running attempt would exceed if it became another.
func (m *Machine) checkUse(a, next *apiv1.Attempt) *apiv1.ErrorDetail {
	job := m.s.Job(a.JobId)
	if job.Status.Cap.GetCause() == apiv1.TimeCap_CAUSE_BUDGET { // It has all of the budget, and its cap follows its size.
		next = state.CopyAttempt(next)
		next.TimeLimitS = min(next.TimeLimitS, uint32(ranS(a, m.now()))+a.LimitNoticeS)
	}
	need, own := tally.UseOf(next), m.s.Held(job.Id)
	for _, q := range quota.Of(&m.s.View, m.s.Sums().SubjectIn(job, job.Status.Partition)) {
		why := m.findExcess(&q, job, next)
		if need.Nodes > own.Nodes {
			why = cmp.Or(q.Beyond(need, 0), why)
		}
		if why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
	}
	return nil
}
