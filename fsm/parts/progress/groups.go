package progress

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// leastGroupHangS is the agents' least timeout for several nodes, whose progress arrives once a minute.
	leastGroupHangS = 150
	// autoGroupHangS stands in for the automatic timeout, because only agents know the pauses between training steps.
	autoGroupHangS = 600
	// autoGroupStartS is the same for the time before a group's first report, in which it loads and compiles.
	autoGroupStartS = 1800
)

// noteGroupProgress records the progress of a node's group, and ends the groups that have shown none for too long before.
func (m *Manager) noteGroupProgress(a *apiv1.Attempt, node uint32, trainingStep uint64) {
	job := m.State.Job(a.JobId)
	hang := job.Spec.Recovery.GetHang()
	if m.State.Level() < level.Diagnoses || records.GroupSizeOf(job) == 0 || hang == nil {
		return
	}
	steps := slices.DeleteFunc(slices.Collect(m.State.LiveSteps(a.JobId, a.Number)), func(s *apiv1.Step) bool {
		return !records.IsGroupStep(s) || s.State != apiv1.StepState_STEP_STATE_RUNNING || s.Ending
	})
	own := slices.IndexFunc(steps, func(s *apiv1.Step) bool { return slices.Contains(s.Unreported, node) })
	if own < 0 {
		return
	}
	before := steps[own].Progress
	next := state.CopyStep(steps[own])
	if next.Progress, next.Revision = m.advanceProgress(before, trainingStep), m.Revision; next.Progress == before {
		return
	}
	m.State.PutStep(next)
	// The comparison is with this group's previous report. After an outage or a suspension, the others' reports may be just behind this one.
	limitS := int64(max(cmp.Or(hang.TimeoutS, max(hang.LeastTimeoutS, autoGroupHangS)), leastGroupHangS))
	for _, other := range steps {
		since, patienceS := other.Progress.GetLastTime(), limitS
		if since == nil {
			since, patienceS = other.StartTime, int64(max(cmp.Or(hang.TimeoutS, autoGroupStartS), leastGroupHangS))
		}
		if before == nil || before.LastTime.Seconds-since.GetSeconds() <= patienceS || other.Progress == nil && !reportsByGroup(m.View(), next) {
			continue
		}
		message := fmt.Sprintf("group %d showed no progress for %d s while group %d went on",
			other.Spec.Group.Index, m.Now().Seconds-since.GetSeconds(), next.Spec.Group.Index)
		kind := policy.Timeout
		if hang.NeedsTwoSignals {
			kind = policy.Standstill
		}
		if a, mayEnd := permit.Action(m.Tx, a, kind, message); mayEnd {
			m.inspectHang(a, other, message)
		}
	}
}

// reportsByGroup reports whether another group than a step's has shown progress. Otherwise one rank may be speaking for the whole job.
func reportsByGroup(v *state.View, step *apiv1.Step) bool {
	for other := range v.AttemptSteps(step.JobId, step.Attempt) {
		if other.Progress != nil && other.Spec.GetGroup().GetIndex() != step.Spec.Group.Index {
			return true
		}
	}
	return false
}

// awaitsRestartedGroup matters once the other groups have completed, because no report of theirs then shows that this one hangs.
func awaitsRestartedGroup(v *state.View, a *apiv1.Attempt) bool {
	isStarting := func(s *apiv1.Step) bool { return s.Spec.GetGroup().GetRestarts() > 0 && s.Progress == nil }
	isWatched := v.Level() >= level.WatchedRoleStarts && records.GroupSizeOf(v.Job(a.JobId)) > 0
	return isWatched && slices.ContainsFunc(slices.Collect(v.LiveSteps(a.JobId, a.Number)), isStarting)
}
