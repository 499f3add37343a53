package launch

import (
	"cmp"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// findExcess says what a quota would exceed if a job's attempt were replaced by another; empty if nothing.
func (m *Manager) findExcess(q *quota.Quota, job *apiv1.Job, next *apiv1.Attempt) string {
	own, need := m.State.Held(job.Id), tally.UseOf(next)
	ofOthers := m.State.Sums().Of(q.Key).Less(own)
	if m.State.Level() >= level.SharedNodes && q.Limits.Nodes != nil {
		nodes := m.State.CountNodes(q.Key, job.Id, next)
		ofOthers.Nodes, own.Nodes, need.Nodes = nodes.OfOthers, nodes.Own, nodes.Next
	}
	return q.Excess(ofOthers, own, need)
}

// checkQuotas says which limit a placement would exceed.
func (m *Manager) checkQuotas(p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	if m.State.Level() < level.Accounts {
		return nil
	}
	next := &apiv1.Attempt{Placement: p.Placement, State: records.AttemptPreparing, TimeLimitS: job.Status.TimeLimitS}
	if m.State.Level() >= level.ContinuedRuns {
		next.TimeLimitS = runs.LeewayOf(m.View(), job).LeastS(m.Reservations.TimeLimitOf(m.View(), p, job, nil))
	}
	for _, g := range p.Spares.GetGroups() {
		for _, node := range g.Nodes {
			next.Kept = append(next.Kept, &apiv1.Leftover{Node: node, CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb})
		}
	}
	need, own := tally.UseOf(next), m.State.Held(job.Id)
	// One that only replaces nodes goes on as it was let in.
	last := m.LastAttempt(job)
	anew := m.State.Level() >= level.LimitsPerPartition && (last == nil || !records.IsLive(last) && last.KeepUntil == nil)
	if refusal := admission.Barred(m.View(), job, p.Partition); anew && refusal != nil {
		return refusal
	}
	for _, q := range quota.Of(m.View(), m.State.Sums().SubjectIn(job, p.Partition)) {
		if why := cmp.Or(q.Beyond(need, 0), q.BeyondNode(need), q.Exhausted(m.State.Sums().Of(q.Key))); anew && why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
		if why := m.findExcess(&q, job, next); why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
	}
	for _, l := range job.Spec.Resources.GetLicenses() {
		mine := tally.Use{}
		if own.Jobs > 0 {
			mine.Units = uint64(l.Count)
		}
		q, _ := quota.Licence(m.View(), l.Name)
		if why := q.Excess(m.State.Sums().Of(q.Key).Less(mine), mine, tally.Use{Units: uint64(l.Count)}); why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
	}
	return nil
}

// checkUse says which limit a running attempt would exceed if it became another.
func (m *Manager) checkUse(a, next *apiv1.Attempt) *apiv1.ErrorDetail {
	job := m.State.Job(a.JobId)
	if job.Status.Cap.GetCause() == apiv1.TimeCap_CAUSE_BUDGET { // It has all of the budget, and its cap follows its size.
		next = state.CopyAttempt(next)
		next.TimeLimitS = min(next.TimeLimitS, uint32(records.RanS(a, m.Now()))+a.LimitNoticeS)
	}
	need, own := tally.UseOf(next), m.State.Held(job.Id)
	for _, q := range quota.Of(m.View(), m.State.Sums().SubjectIn(job, job.Status.Partition)) {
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
