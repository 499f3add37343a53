package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/policy"
)

// JobStatus.intervention is the one place that says why a job waits for a person. Mail, events, metrics and commands all read it.

const (
	interventionHeld          = apiv1.Intervention_KIND_HELD
	interventionUnfenced      = apiv1.Intervention_KIND_UNFENCED_NODES
	interventionTooFewNodes   = apiv1.Intervention_KIND_TOO_FEW_NODES
	interventionStoppedGroups = apiv1.Intervention_KIND_STOPPED_GROUPS
	interventionFailingStarts = apiv1.Intervention_KIND_FAILING_STARTS
	interventionNoProgress    = apiv1.Intervention_KIND_NO_PROGRESS
)

// noteHeldByMuster is for a status that has just been held, with the reason and the remedy in its sentence.
func (m *Machine) noteHeldByMuster(s *apiv1.JobStatus) {
	if m.s.Level() >= level.Interventions {
		s.Intervention = &apiv1.Intervention{Kind: interventionHeld, Message: s.Sentence, Time: m.now()}
	}
}

// announceFailingStarts tells of a job that pauses. The intervention lasts through its retries, so its owner gets one mail.
func (m *Machine) announceFailingStarts(job *apiv1.Job, d *apiv1.Diagnosis) {
	message := fmt.Sprintf("%s; the last failure: %s; to retry at once, run: muster release %d", d.ActionMessage, d.CauseMessage, job.Id)
	m.changeJob(job, func(s *apiv1.JobStatus) {
		s.Intervention = &apiv1.Intervention{Kind: interventionFailingStarts, Message: message, Time: d.Streak.FirstPauseTime}
	})
}

// followIntervention keeps the intervention, and the review time that depends on it, in step with a changed status.
func (m *Machine) followIntervention(s *apiv1.JobStatus) {
	if m.s.Level() < level.Interventions {
		return
	}
	if isRunning := s.State == jobRunning && !s.Completing; !isRunning && s.Intervention.GetKind() == interventionNoProgress {
		s.Intervention = nil
	}
	followFullStorage(&m.s.View, s)
	lacksNodes := s.State == jobPending && s.Restarts > 0 && s.Reason == apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL
	isRetrying := s.Streak.GetPauses() > 0 && s.Held == 0 && s.EndTime == nil && !lacksNodes
	if s.Intervention.GetKind() == interventionFailingStarts && !isRetrying {
		s.Intervention = nil
	}
	switch kind := s.Intervention.GetKind(); {
	case kind == interventionHeld && s.Held == 0, kind == interventionTooFewNodes && !lacksNodes,
		kind == interventionStoppedGroups && (s.State != jobRunning || s.Completing):
		s.Intervention = nil
	case kind == interventionHeld:
		s.Sentence = s.Intervention.Message
		if s.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER {
			s.Reason = apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY
		}
	case s.Intervention == nil && lacksNodes:
		message := "cannot restart: " + s.Sentence + "; repair or resume nodes (sinfo -R lists them)"
		if m.s.FaultyNodes().InRepair > 0 {
			message += ", unless their automatic repair brings them back"
		}
		s.Intervention = &apiv1.Intervention{Kind: interventionTooFewNodes, Message: message, Time: m.now()}
	}
	followRemedies(&m.s.View, s)
}

// recordUnfencedNodes records for which nodes an attempt needs proof that its tasks have ended there.
func (m *Machine) recordUnfencedNodes(a *apiv1.Attempt, nodes []uint32) {
	job := m.s.Job(a.JobId)
	old, isOpen := job.Status.Intervention, setOf(a.Unaccounted)
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n uint32) bool { return !isOpen[n] })
	switch old.GetKind() {
	case interventionFailingStarts, interventionNoProgress, apiv1.Intervention_KIND_CANNOT_RESTART: // The proof comes first.
		old = nil
	}
	isAboutOther := old != nil && (old.Kind != interventionUnfenced || old.Attempt != a.Number)
	if isAboutOther || slices.Equal(old.GetNodes(), nodes) {
		return
	}
	m.changeJob(job, func(s *apiv1.JobStatus) {
		if s.Intervention = nil; len(nodes) == 0 {
			return
		}
		names := m.foldNames(nodes)
		s.Intervention = &apiv1.Intervention{
			Kind: interventionUnfenced, Time: m.now(), Attempt: a.Number, Nodes: nodes,
			Message: fmt.Sprintf("waits for proof that its tasks on %s have ended; reboot the nodes, or power them off and run: "+
				"muster nodes fenced %s --reason TEXT", names, names),
		}
	})
}

// announceStoppedGroup tells of the group that an attempt has stopped last. srun restarts a held one when the job is released.
func (m *Machine) announceStoppedGroup(a *apiv1.Attempt, isHeld bool) {
	job, group := m.s.Job(a.JobId), a.StoppedGroups[len(a.StoppedGroups)-1]
	notify.GroupStopped(m.tx(), job, group)
	if isHeld && policy.Acts(job.Spec, policy.Crash) {
		var stopped []int
		for _, g := range a.StoppedGroups {
			stopped = append(stopped, int(g.Index))
		}
		slices.Sort(stopped)
		which := fmt.Sprintf("group %d", group.Index)
		if len(stopped) > 1 {
			which = fmt.Sprintf("groups %s; %s", notation.FoldIndexes(stopped), which)
		}
		message := fmt.Sprintf("runs without replica %s: %s; fix the cause, then run: muster release %d", which, group.Message, job.Id)
		m.changeJob(job, func(s *apiv1.JobStatus) {
			s.Intervention = &apiv1.Intervention{Kind: interventionStoppedGroups, Message: message, Time: m.now()}
		})
	}
}

// releaseGroups lets the stopped groups of a running attempt get nodes and start again.
func (m *Machine) releaseGroups(a *apiv1.Attempt) {
	m.changeAttempt(a, func(a *apiv1.Attempt) { a.StoppedGroups = nil })
	m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) { s.Intervention = nil })
}
