package judge

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// A stray is a process that has crashed without having provably trained. It may be a stage at its start, or a plot.

// listStrays returns those of an attempt that the end of none of its trainings explains.
func listStrays(v *state.View, a *apiv1.Attempt, trained []*process) (strays []*process) {
	add := func(step *apiv1.Step, r *apiv1.TrainingProcess, from, until int64) {
		crash := ending{finding: policy.FailedStep, grade: inferred}
		strays = append(strays, &process{attempt: a, step: step, record: r, from: from, until: until, ending: crash})
	}
	for s := range records.WithoutServices(v, v.AttemptSteps(a.JobId, a.Number)) {
		if scripts.IsOutlivedGroup(s) {
			continue
		}
		hasTrained := slices.ContainsFunc(trained, func(p *process) bool { return p.step == s })
		if s.Id != state.BatchStep && !hasTrained && scripts.HasFailed(s) && (s.FirstError != nil || wasKilled(s)) {
			add(s, nil, records.Nanos(s.StartTime), endOf(s))
		}
		for _, r := range a.TrainingProcesses {
			if r.StepId == s.Id && scripts.IsStray(r) && s.State != apiv1.StepState_STEP_STATE_CANCELLED {
				add(s, r, records.Nanos(r.StartTime), records.Nanos(r.EndTime))
			}
		}
	}
	return keep(strays, func(stray *process) bool { return !stray.hasEndedWith(keep(trained, stray.overlaps)) })
}

// hasEndedWith reports whether a stray is likely a rank, a launcher or a server of the trainings that have run beside it.
func (p *process) hasEndedWith(beside []*process) bool {
	hasGoneOn := func(other *process) bool { return other.lastSign > p.until }
	return slices.ContainsFunc(beside, (*process).hasFailed) || len(beside) > 0 && !slices.ContainsFunc(beside, hasGoneOn)
}

// wasKilled reports whether a task has died of a signal that nobody sends to stop a server.
func wasKilled(s *apiv1.Step) bool {
	return slices.ContainsFunc(s.Exits, func(x *apiv1.TaskExit) bool { return x.Signal != 0 && scripts.IsOtherError(x) && !x.EndedBySupervisor })
}

func (h *history) followsStray(p *process) bool {
	return slices.ContainsFunc(h.strays, func(stray *process) bool { return stray.precedes(p) })
}

// findStrayBefore returns a stray of an earlier attempt that has preceded a training, and not a new process; nil if there is none.
func (h *history) findStrayBefore(t training, p *process) *process {
	for _, stray := range h.earlierStrays {
		if t[0].attempt == stray.attempt && stray.precedes(t[0]) && !h.followsStray(p) {
			return stray
		}
	}
	return nil
}

// addAfterStray begins a training with such a stray, if a new process must be the one that had crashed there. It reports whether
// it has.
func (h *history) addAfterStray(v *state.View, p *process) bool {
	for at, t := range h.trainings {
		if stray := h.findStrayBefore(t, p); stray != nil && h.hasShownAll(v, training{stray}, p) {
			h.trainings = slices.Insert(h.trainings, at, training{stray, p})
			h.earlierStrays = keep(h.earlierStrays, stray.precedes)
			return true
		}
	}
	return false
}
