package trainings

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings/released"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// readLagNs is how long after a step's end a failure in its last lines may be reported.
const readLagNs = 1e9

// Divergence is what a log or a save has just shown of a running attempt.
type Divergence = released.Divergence

// FindHopeless returns the step that has diverged, if the script is to go on without it; otherwise nil. That is so in a sweep
// that a restart has not cured of diverging. The verdict then decides whether the trial is tried again.
func FindHopeless(v *state.View, a, before *apiv1.Attempt, d Divergence) *apiv1.Step {
	if !isJudged(v, a.JobId) {
		return released.FindHopeless(v, a, before, d)
	}
	hasDivergedBefore := before != nil && (before.BadOutput != nil && !before.BadOutput.IsFailureLine || scripts.HasDroppedTrial(v, before))
	if !HasSweep(v, a.JobId) || !hasDivergedBefore && !scripts.HasDroppedTrial(v, a) {
		return nil
	}
	if id := d.Output.StepId; id != nil {
		return v.Step(a.JobId, a.Number, *id)
	}
	at := records.Nanos(v.Now())
	if d.Save != nil {
		at = scripts.SavedAt(d.Save)
	}
	running := slices.DeleteFunc(listSruns(v, a), func(s *apiv1.Step) bool {
		return s.StartTime == nil || records.Nanos(s.StartTime) > at || s.EndTime != nil && records.Nanos(s.EndTime) < at-readLagNs
	})
	if len(running) == 0 {
		return nil
	}
	last := running[len(running)-1]
	if isBeside := func(s *apiv1.Step) bool { return s != last && s.EndTime == nil }; slices.ContainsFunc(running, isBeside) {
		return nil
	}
	return last
}

func listSruns(v *state.View, a *apiv1.Attempt) []*apiv1.Step {
	all := slices.Collect(records.WithoutServices(v, v.AttemptSteps(a.JobId, a.Number)))
	return slices.DeleteFunc(all, func(s *apiv1.Step) bool { return s.Id == state.BatchStep })
}

// HasDroppedOneOfSeveral reports whether a trial of a sweep was killed for diverging.
func HasDroppedOneOfSeveral(v *state.View, a *apiv1.Attempt) bool {
	if !isJudged(v, a.JobId) {
		return released.HasDroppedOneOfSeveral(v, a)
	}
	return scripts.HasDroppedTrial(v, a)
}

// RetriesDroppedTrial reports whether an attempt's first training repeats one that was killed for diverging.
func RetriesDroppedTrial(v *state.View, a *apiv1.Attempt) bool {
	if !isJudged(v, a.JobId) {
		return released.RetriesDroppedTrial(v, a)
	}
	before := scripts.FindLastTrained(v, v.Attempt(a.JobId, a.Number-1))
	return before != nil && scripts.HasDroppedTrial(v, before)
}

// PrecedesBadOutput reports whether a save is of another training than the one whose output has shown an attempt's failure.
func PrecedesBadOutput(v *state.View, a *apiv1.Attempt, path string) bool {
	if !isJudged(v, a.JobId) {
		return released.SavedBeforeBadOutput(v, a)[path]
	}
	return a.BadOutput != nil && a.Verdict != nil && !slices.Contains(a.Verdict.DivergedDirectories, checkpoint.HashDirectory(path))
}
