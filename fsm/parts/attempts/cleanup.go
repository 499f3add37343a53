package attempts

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const interventionUnfenced = apiv1.Intervention_KIND_UNFENCED_NODES

// ConfirmCleanup records that nothing of an attempt is left on a node: its devices are free. The attempt has ended, or the node has
// left it; the last node concludes an ended attempt.
func (m *Manager) ConfirmCleanup(a *apiv1.Attempt, node uint32) {
	if slices.Contains(a.Unaccounted, node) {
		m.ConfirmCleanupKeeping(m.Diagnoser.TakeEvidence(a, node, false), node, nil)
	}
}

// ConfirmCleanupKeeping confirms the cleanup on one node, and keeps the node for the job if kept is not nil.
func (m *Manager) ConfirmCleanupKeeping(a *apiv1.Attempt, node uint32, kept *apiv1.Leftover) {
	if !slices.Contains(a.Unaccounted, node) {
		return
	}
	next := state.CopyAttempt(a)
	next.Revision = m.Revision
	if kept == nil {
		m.Devices.FreeDevices(a, node)
	} else {
		next.Kept = m.drafts.kept.replace(a.Kept, len(a.Kept), len(a.Kept), kept)
	}
	next.Unaccounted = without(&m.drafts.unaccounted, a.Unaccounted, node)
	next.Leftovers = slices.DeleteFunc(slices.Clone(a.Leftovers), func(l *apiv1.Leftover) bool { return l.Node == node })
	next.Membership = afterCleanupOf(a.Membership, node)
	if records.ReportOn(a, node) != nil {
		m.ChangeNode(m.State.Node(node), func(n *apiv1.Node) { n.Untested = true })
	}
	m.State.PutAccounted(next, node)
	m.State.Touch(node)
	m.abandonSteps(next, node)
	if len(next.Unaccounted) != 0 {
		return
	}
	// The verdict says which saves the restart must not load, and the diagnosis needs it.
	if policy.IsJudged(m.State.Job(a.JobId).Spec) && a.StartTime != nil && a.FinalState != records.JobCompleted {
		m.ChangeAttempt(m.State.Attempt(a.JobId, a.Number), func(a *apiv1.Attempt) { a.AwaitsVerdict = true })
		return
	}
	m.Conclude(next)
}

// Conclude ends an attempt whose cleanup every node has confirmed. Once that holds for all attempts of the job, the job takes the state
// decided at the last one's end. A later attempt may have been placed, and even have ended, while this one's cleanup was unconfirmed.
func (m *Manager) Conclude(a *apiv1.Attempt) {
	a = m.Diagnoser.ConcludeEvidence(a)
	m.RecordUnfencedNodes(a, nil)
	next := state.CopyAttempt(a)
	next.State, next.Revision = records.AttemptEnded, m.Revision
	m.State.PutAttempt(next)
	job := m.State.Job(a.JobId)
	last := m.LastAttempt(job)
	if last.State == records.AttemptPreparing {
		m.State.Touch(last.Placement.Groups[0].Nodes[0]) // It looks at the checkpoints once more: nobody can write over them now.
	}
	for range m.State.Unconcluded(a.JobId) {
		return
	}
	m.SettleRestarts(job.Id)
	job, last = m.State.Job(job.Id), m.LastAttempt(job)
	if last.KeepUntil != nil && len(last.Kept) == 0 {
		last = m.Devices.StopKeeping(last)
	}
	job = m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.State, s.Completing = last.FinalState, false
		if last.FinalState != records.JobPending {
			outputs.Settle(m.Tx, s, last)
			return
		}
		m.CountRestart(s, last)
		m.markRequeued(s)
	})
	m.Depend.RefreshHolders(job)
}

// markRequeued sets what a job shows that waits once more.
func (m *Manager) markRequeued(s *apiv1.JobStatus) {
	s.Completing, s.EligibleTime = false, m.Now()
	switch {
	case s.Held == records.HeldByOperator:
		s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN, nil
	case s.Held == records.HeldByUser:
		s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER, nil
	case records.Later(s.NotBefore, m.Now()):
		s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF, s.NotBefore
	default:
		if s.Reason = records.StandingReason(s); s.Dependency != "" {
			s.EligibleTime = nil
		}
	}
}

// RequeueEndedJob takes an ended job up again.
func (m *Manager) RequeueEndedJob(s *apiv1.JobStatus, message string, hold bool) {
	s.State, s.EndTime, s.CancelledBy, s.Sentence, s.NotBefore = records.JobPending, nil, 0, message, nil
	s.LaunchFailures, s.StalledRestarts, s.Streak = 0, 0, nil
	GiveTimeBack(s)
	if s.Attempt > 0 {
		s.Restarts++
		if m.State.Level() >= level.Recovery {
			s.RestartsByClass = recovery.CountRestart(s.RestartsByClass, records.ClassRequeued)
		}
	}
	if hold {
		s.Held = records.HeldByUser
	}
	m.markRequeued(s)
}

// RecordUnfencedNodes records for which nodes an attempt needs proof that its tasks have ended there.
func (m *Manager) RecordUnfencedNodes(a *apiv1.Attempt, nodes []uint32) {
	job := m.State.Job(a.JobId)
	old, isOpen := job.Status.Intervention, records.SetOf(a.Unaccounted)
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n uint32) bool { return !isOpen[n] })
	switch old.GetKind() {
	case records.InterventionFailingStarts, records.InterventionNoProgress, apiv1.Intervention_KIND_CANNOT_RESTART: // The proof comes first.
		old = nil
	}
	isAboutOther := old != nil && (old.Kind != interventionUnfenced || old.Attempt != a.Number)
	if isAboutOther || slices.Equal(old.GetNodes(), nodes) {
		return
	}
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		if s.Intervention = nil; len(nodes) == 0 {
			return
		}
		names := m.FoldNames(nodes)
		s.Intervention = &apiv1.Intervention{
			Kind: interventionUnfenced, Time: m.Now(), Attempt: a.Number, Nodes: nodes,
			Message: fmt.Sprintf("waits for proof that its tasks on %s have ended; reboot the nodes, or power them off and run: "+
				"muster nodes fenced %s --reason TEXT", names, names),
		}
	})
}
