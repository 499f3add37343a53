package released

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file tells a trial of a sweep that always diverges from a training that another restart may save.

// Divergence is what a log or a save has just shown of a running attempt.
type Divergence struct {
	Output *apiv1.BadOutput
	// Save has the NaN weights; it is nil if the log has shown the divergence.
	Save *apiv1.Checkpoint
}

// FindHopeless returns the step that has diverged, if another restart would not help it; otherwise nil. That holds if
// the restart has not taken it past the same place, or the script has gone on after such a trial before.
func FindHopeless(v *state.View, a, before *apiv1.Attempt, d Divergence) *apiv1.Step {
	steps := stepsOf(v, a)
	diverged := findWriter(steps, d.Save)
	if d.Save == nil {
		diverged = findPrinter(steps, d.Output, v.Now())
	}
	if diverged == nil {
		return nil
	}
	isDivergedTrial := func(s *step) bool { return s.Divergence != nil && s.likenessTo(diverged) >= sameButForNumbers }
	if slices.ContainsFunc(steps, isDivergedTrial) || before != nil && diverged.repeats(v, before, d) {
		return diverged.Step
	}
	return nil
}

// repeats reports whether the step's training has diverged in an earlier attempt too, and has got no further since.
func (s *step) repeats(v *state.View, before *apiv1.Attempt, d Divergence) bool {
	now, steps := d.Output, stepsOf(v, before)
	showsOnlyNaN := v.Level() >= level.SoundResumes && d.Save == nil && now.GoodStep == 0 && now.GoodTime == nil
	var last *step
	if before.BadOutput != nil && !before.BadOutput.IsFailureLine {
		last = findPrinter(steps, before.BadOutput, before.EndTime)
	}
	if i := slices.IndexFunc(steps, func(other *step) bool { return other.hasSavedNaN() }); i >= 0 && before.DivergedStep != nil {
		last = steps[i] // Weights are sampled late, perhaps while the next trial runs.
	}
	return slices.ContainsFunc(steps, func(earlier *step) bool {
		if earlier != last && earlier.Divergence == nil || earlier.likenessTo(s) < sameCommand {
			return false
		}
		place := max(cmp.Or(earlier.Divergence, before.BadOutput).GetGoodStep(), before.GetDivergedStep())
		isBeyond := func(c *apiv1.Checkpoint) bool { return c.Step > place && !c.Skipped }
		// The saves' names may count something else than the log does.
		isLoggedBeyond := now.GoodStep == 0 || now.GoodStep > place+place/samePlaceShare
		return showsOnlyNaN || !isLoggedBeyond || !slices.ContainsFunc(s.saves, isBeyond)
	})
}

// HasDroppedOneOfSeveral is HasDroppedTrial for a sweep of which another trial has completed.
func HasDroppedOneOfSeveral(v *state.View, a *apiv1.Attempt) bool {
	return slices.ContainsFunc(stepsOf(v, a), func(s *step) bool {
		if s.Divergence == nil {
			return false
		}
		others, _ := s.listOtherTrials(v, a)
		return len(others) > 0 && s.isTrialOfSweep(v, a)
	})
}

// DroppedTrial is a step that was killed for diverging.
type DroppedTrial struct {
	Divergence *apiv1.BadOutput
	// Unaffected has the paths of the saves that it has not written, or that Muster may not move.
	Unaffected map[string]bool
}

// ListDroppedTrials returns those of an attempt.
func ListDroppedTrials(v *state.View, a *apiv1.Attempt) (trials []DroppedTrial) {
	if !scripts.HasDroppedTrial(v, a) {
		return nil
	}
	for _, s := range stepsOf(v, a) {
		if s.Divergence == nil {
			continue
		}
		trial := DroppedTrial{s.Divergence, map[string]bool{}}
		for _, c := range v.Ledger(a.JobId) {
			trial.Unaffected[c.Path] = c.FoundDirectory != "" || !slices.Contains(s.saves, c)
		}
		trials = append(trials, trial)
	}
	return trials
}

// RetriesDroppedTrial reports whether an attempt's latest step repeats one that was killed for diverging in the last attempt that trained.
func RetriesDroppedTrial(v *state.View, a *apiv1.Attempt) bool {
	before, last := scripts.FindLastTrained(v, v.Attempt(a.JobId, a.Number-1)), records.LastWorkStep(v, a.JobId, a.Number)
	if before == nil || last == nil || last.Id == state.BatchStep {
		return false
	}
	retry := newStep(v, a, last)
	return slices.ContainsFunc(stepsOf(v, before), func(s *step) bool { return s.Divergence != nil && s.likenessTo(retry) >= sameCommand })
}

// HasStoodStillAt reports whether an attempt has not gone on with the training that has written a save and diverged in an earlier one.
func HasStoodStillAt(v *state.View, a *apiv1.Attempt, c *apiv1.Checkpoint) bool {
	diverged := v.Attempt(a.JobId, c.Fence.GetAttempt())
	if diverged.Number == a.Number || SavedBeforeBadOutput(v, diverged)[c.Path] {
		return false
	}
	if writer := findWriter(stepsOf(v, diverged), c); writer != nil {
		steps := stepsOf(v, a)
		best := writer.bestLikeness(steps)
		return !slices.ContainsFunc(steps, func(s *step) bool { return s.likenessTo(writer) >= best && (s.hasTrained || s.Divergence != nil) })
	}
	// An older log that the script prints may count as progress, but not as a finite loss.
	mayHaveTrained := diverged.FiniteLoss == nil && a.Progress != nil
	return a.FiniteLoss == nil && !a.HasSaved && !mayHaveTrained
}

// samePlaceShare lets a divergence come a twentieth later than before.
const samePlaceShare = 20

func (s *step) hasSavedNaN() bool {
	return s.Divergence == nil && slices.ContainsFunc(s.saves, func(c *apiv1.Checkpoint) bool {
		return c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
	})
}

func findWriter(steps []*step, save *apiv1.Checkpoint) *step {
	for _, s := range steps {
		if slices.ContainsFunc(s.saves, func(c *apiv1.Checkpoint) bool { return c.Path == save.GetPath() }) {
			return s
		}
	}
	return nil
}

// findPrinter returns the step whose output a failure that was read at some time is most likely from; nil if none ran.
func findPrinter(steps []*step, bad *apiv1.BadOutput, at *timestamppb.Timestamp) *step {
	running := slices.DeleteFunc(slices.Clone(steps), func(s *step) bool {
		return s.StartTime == nil || s.until < records.Nanos(at)-readLagNs
	})
	if len(running) == 0 {
		return nil
	}
	// A node dates a line by the reading before it, which for a step's first lines is while the step is prepared.
	hasGoodLine := func(s *step) bool {
		return bad.GoodTime != nil && records.Nanos(s.CreateTime) <= records.Nanos(bad.GoodTime)
	}
	if slices.ContainsFunc(running, hasGoodLine) {
		running = slices.DeleteFunc(running, func(s *step) bool { return !hasGoodLine(s) })
	}
	return slices.MaxFunc(running, func(a, b *step) int {
		if !a.overlaps(b) {
			return cmp.Compare(a.Id, b.Id)
		}
		return compareAsTrainings(a, b)
	})
}

// FindLastDivergence returns the divergence of a step that was ended for it, unless the script has gone on to another
// training, or has succeeded with other trials. It then concerns the whole attempt.
func FindLastDivergence(v *state.View, a *apiv1.Attempt, hasSucceeded bool) *apiv1.BadOutput {
	var last *apiv1.Step
	for s := range records.WithoutServices(v, v.AttemptSteps(a.JobId, a.Number)) {
		if s.Divergence != nil {
			last = s
		}
	}
	if last == nil {
		return nil
	}
	steps := stepsOf(v, a)
	at := slices.IndexFunc(steps, func(s *step) bool { return s.Id == last.Id })
	if at < 0 {
		return nil
	}
	isOfSweep := v.Level() >= level.FinishedRuns && steps[at].isTrialOfSweep(v, a)
	isOtherTraining := func(s *step) bool {
		likeness := s.likenessTo(steps[at])
		isTrial := hasSucceeded && s.hasCompleted() && likeness >= sameProgram && s.hasEverTrained(v, a)
		isNextTrial := isOfSweep && sameProgram <= likeness && likeness < sameCommand // It may be finished, or not have reported yet.
		return s.Divergence == nil && (isTrial || s.Id > last.Id && (s.hasTrained || isNextTrial))
	}
	// A run does not succeed without one of its stages.
	mayBeStage := hasSucceeded && v.Level() >= level.FinishedRuns && !isOfSweep
	if !mayBeStage && slices.ContainsFunc(steps, isOtherTraining) {
		return nil
	}
	return last.Divergence
}

// hasEverTrained looks at the job's first attempts too, because after a restart a finished trial exits at once.
func (s *step) hasEverTrained(v *state.View, a *apiv1.Attempt) bool {
	const maxAttempts = 8 // It bounds the work of Apply.
	isSameTraining := func(earlier *step) bool { return earlier.hasTrained && earlier.likenessTo(s) >= sameCommand }
	for earlier := range v.Attempts(a.JobId) {
		if earlier.Number <= maxAttempts && slices.ContainsFunc(stepsOf(v, earlier), isSameTraining) {
			return true
		}
	}
	return s.hasTrained
}

// ResumesOtherTraining reports whether an attempt's resume point was saved by a training that has completed, and only
// other steps have failed. Going back would then merely undo that training.
func ResumesOtherTraining(v *state.View, a *apiv1.Attempt) bool {
	saver := v.Attempt(a.JobId, a.Resume.GetAttempt())
	if v.Level() < level.EarlierTrainings || saver == nil {
		return false
	}
	writer := findWriter(stepsOf(v, saver), &apiv1.Checkpoint{Path: a.Resume.Path})
	if writer == nil && v.Level() >= level.IntendedFailures { // Without srun, only a sweep's directories show that.
		return hasSavedTrials(v, a.JobId, trialsOfSweep)
	}
	if writer == nil || !writer.hasCompleted() {
		return false
	}
	failed := slices.DeleteFunc(stepsOf(v, a), func(s *step) bool { return !scripts.HasFailed(s.Step) })
	return len(failed) > 0 && writer.bestLikeness(failed) < sameCommand
}
