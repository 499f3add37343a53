package released

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file is about a script that goes on after a training has crashed or was interrupted. Its next stage then starts from an
// unfinished model. A restart finishes the first stage, and the next one would find itself done.

// unfinished is a training that has ended early.
type unfinished struct {
	// step is nil if the script itself ran the training, and last is nil if the attempt has no save of it.
	step *step
	last *apiv1.Checkpoint
	// until is when it ended, in nanoseconds.
	until int64
	// cue is NoCue for a crash.
	cue Cue
}

// ListStaleStages returns, series by series, what an attempt has saved of stages that began after an unfinished training.
func ListStaleStages(v *state.View, a *apiv1.Attempt) (stale [][]*apiv1.Checkpoint) {
	spec := v.Job(a.JobId).Spec
	if v.Level() < level.FinishedRuns || !scripts.IsScript(spec) || !policy.Applies(spec) || len(v.Ledger(a.JobId)) == 0 {
		return nil
	}
	var bases []*unfinished
	steps := stepsOf(v, a)
	if policy.Acts(spec, policy.FailedStep) {
		for _, s := range listFailed(v, a, steps) {
			bases = append(bases, &unfinished{step: s, last: findLatest(s.saves), until: s.until})
		}
	}
	if interrupted := findInterrupted(v, a, steps); interrupted != nil && policy.Acts(spec, policy.InterruptedRun) {
		bases = append(bases, interrupted)
	}
	for _, series := range listSeries(v, a) {
		isBase := func(u *unfinished) bool {
			return u.precedes(series, steps) && !scripts.HasBegunBefore(v, series[0], u.until) && !u.isTrialBeside(v, a, findWriter(steps, series[0]))
		}
		if slices.ContainsFunc(bases, isBase) {
			stale = append(stale, series)
		}
	}
	return stale
}

// listSeries returns an attempt's saves by series, each in the ledger's order.
func listSeries(v *state.View, a *apiv1.Attempt) (all [][]*apiv1.Checkpoint) {
	saves, places := listSavesSince(v, a, a.StartTime.GetSeconds()*1e9), map[string]int{}
	for i, name := range checkpoint.Series(saves) {
		if _, isKnown := places[name]; !isKnown {
			places[name], all = len(all), append(all, nil)
		}
		all[places[name]] = append(all[places[name]], saves[i])
	}
	return all
}

func findLatest(saves []*apiv1.Checkpoint) (latest *apiv1.Checkpoint) {
	for _, c := range saves {
		if latest == nil || scripts.SavedAt(c) >= scripts.SavedAt(latest) {
			latest = c
		}
	}
	return latest
}

// precedes reports whether a series is that of a later training, and neither an export nor a copy of this one.
func (u *unfinished) precedes(series []*apiv1.Checkpoint, steps []*step) bool {
	first, writer := series[0], findWriter(steps, series[0])
	isState := func(c *apiv1.Checkpoint) bool {
		return c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !c.WeightsOnly
	}
	switch {
	case scripts.SavedAt(first) <= u.until || !slices.ContainsFunc(series, isState) || path.Dir(first.Path) == path.Dir(u.last.GetPath()):
		return false
	case u.step == nil || writer == nil || writer == u.step:
		return 0 < first.Step && first.Step < u.last.GetStep()
	}
	mayBeCopy := findLatest(series).Step == u.last.GetStep() && writer.Progress == nil && writer.likenessTo(u.step) < sameProgram
	return writer.from >= u.until-readLagNs && !mayBeCopy
}

// isTrialBeside reports whether a later training, whose step may be nil, owes nothing to this one.
func (u *unfinished) isTrialBeside(v *state.View, a *apiv1.Attempt, later *step) bool {
	if u.step == nil || later == nil || later == u.step {
		return readScript(v, a.JobId).hasSweep()
	}
	return u.step.differsAsTrial(later) && readScript(v, a.JobId).hasSweep() || u.step.isTrialOfSweep(v, a)
}

// findInterrupted returns a training that has ended at a cue, and that another has followed; nil if there is none. An
// attempt keeps only its last training's total, so saves and times must show this.
func findInterrupted(v *state.View, a *apiv1.Attempt, steps []*step) *unfinished {
	cues := listCues(v, a)
	if len(cues) == 0 {
		return nil
	}
	all := listSeries(v, a)
	for _, given := range cues {
		for _, series := range all {
			last := findLatest(series)
			u := &unfinished{step: findWriter(steps, last), last: last, until: scripts.SavedAt(last), cue: given.cue}
			isNext := func(later []*apiv1.Checkpoint) bool { return u.precedes(later, steps) }
			if given.hasEnded(series) && (u.step != nil && u.step.isFollowedByLog(a, steps) || slices.ContainsFunc(all, isNext)) {
				return u
			}
		}
		for _, s := range steps {
			if given.hasEndedStep(s) && s.isFollowedByLog(a, steps) {
				return &unfinished{step: s, last: findLatest(s.saves), until: s.until, cue: given.cue}
			}
		}
	}
	return nil
}

// isFollowedByLog reports whether the last training in an attempt's log is a step that began after this one.
func (s *step) isFollowedByLog(a *apiv1.Attempt, steps []*step) bool {
	return slices.ContainsFunc(steps, func(later *step) bool {
		return later.Id == a.TrainingEnd.GetStepId() && later.Id > s.Id && later.from >= s.until-readLagNs
	})
}

// givenCue is a cue with its time in nanoseconds.
type givenCue struct {
	cue    Cue
	at     int64
	isSeen bool
}

// hasEnded reports whether a series ends in an answer to the cue.
func (g givenCue) hasEnded(series []*apiv1.Checkpoint) bool {
	since := slices.DeleteFunc(slices.Clone(series), func(c *apiv1.Checkpoint) bool { return scripts.SavedAt(c) < g.at-g.at%1e9 })
	isPrompt := len(since) > 0 && len(since) < savesToGoOn && scripts.SavedAt(findLatest(since)) <= g.at+answerNs
	return isPrompt && (g.isSeen || !endsOnSchedule(series))
}

// hasEndedStep is for a training that leaves at a notice without a save, or with one that is not found.
func (g givenCue) hasEndedStep(s *step) bool {
	hasSavedSince := slices.ContainsFunc(s.saves, func(c *apiv1.Checkpoint) bool { return scripts.SavedAt(c) >= g.at })
	isPrompt := s.from <= g.at && g.at <= s.until && s.until <= g.at+answerNs
	return g.isSeen && s.hasTrained && s.hasCompleted() && isPrompt && !hasSavedSince
}

// endsOnSchedule reports whether a series' last save is a periodic one, as at the regular end of most trainings.
func endsOnSchedule(series []*apiv1.Checkpoint) bool {
	steps := []uint64{0}
	for _, c := range series {
		steps = append(steps, c.Step)
	}
	n := len(steps)
	return n > 2 && steps[n-1]-steps[n-2] == steps[n-2]-steps[n-3]
}
