package released

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// readLagNs is how long after a step's end a failure in its last lines may be reported. Nodes read a step's output to its end
// before they report that end, so this only allows for the launch, which the end time leaves out.
const readLagNs = 1e9

// SavedBeforeBadOutput returns the paths that an attempt's steps have saved, if those steps were over and another one had
// begun when the output showed a failure. That failure is then of a later training, whose step numbers say nothing about these saves.
func SavedBeforeBadOutput(v *state.View, a *apiv1.Attempt) map[string]bool {
	if v.Level() < level.EarlierTrainings || a.BadOutput == nil {
		return nil
	}
	paths, steps := map[string]bool{}, stepsOf(v, a)
	for _, s := range steps {
		isFollowed := slices.ContainsFunc(steps, func(later *step) bool {
			return later.Id > s.Id && later.StartTime != nil && later.from >= s.until-readLagNs
		})
		if !s.hasCompleted() || !isFollowed || records.Nanos(a.EndTime)-s.until <= readLagNs {
			continue
		}
		for _, c := range s.saves {
			paths[c.Path] = true
		}
	}
	if v.Level() >= level.SoundResumes {
		addEarlierDirectories(paths, v.Ledger(a.JobId), scripts.SavesOf(v, a), a.BadOutput)
	}
	return paths
}

// addEarlierDirectories tells trainings apart without srun. A training was over if the steps have begun anew in another
// directory. It was sound if the losses were still good at that time, or if its last save has finite weights.
func addEarlierDirectories(paths map[string]bool, ledger, saved []*apiv1.Checkpoint, bad *apiv1.BadOutput) {
	const readingPauseNs = 3e9 // A node dates a line by its reading before.
	hasEnded := map[string]bool{}
	for _, c := range ledger {
		followsElsewhere := func(next *apiv1.Checkpoint) bool {
			isAnew := path.Dir(next.Path) != path.Dir(c.Path) && 0 < next.Step && next.Step < c.Step && scripts.SavedAt(next) > scripts.SavedAt(c)
			wasLossGood := bad.GoodTime != nil && scripts.SavedAt(next) <= records.Nanos(bad.GoodTime)+readingPauseNs
			return isAnew && (wasLossGood || c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE)
		}
		// The last entry of a directory decides.
		hasEnded[path.Dir(c.Path)] = slices.ContainsFunc(saved, followsElsewhere)
	}
	for _, c := range ledger {
		if hasEnded[path.Dir(c.Path)] {
			paths[c.Path] = true
		}
	}
}

// HasSkippedRejectedStage reports whether only other stages have trained since a stage's last saves were rejected. Its script has
// then marked that stage as done before the restart.
func HasSkippedRejectedStage(v *state.View, a *apiv1.Attempt) bool {
	ledger := v.Ledger(a.JobId)
	return slices.ContainsFunc(ledger, func(c *apiv1.Checkpoint) bool {
		number := c.Fence.GetAttempt()
		isSavedAgain := func(later *apiv1.Checkpoint) bool {
			return later.Fence.GetAttempt() > number && path.Dir(later.Path) == path.Dir(c.Path)
		}
		isOfEarlierAttempt := v.Job(a.JobId).Status.OldCodeAttempt < number && number < a.Number
		return c.Skipped && !c.Excluded && isOfEarlierAttempt && !slices.ContainsFunc(ledger, isSavedAgain) && wasNotRepeated(v, a, c)
	})
}

// wasNotRepeated is for a save in a directory that no later attempt has saved to. A program may save to a new directory at
// each start, so its command or its log must show that it has not run again.
func wasNotRepeated(v *state.View, a *apiv1.Attempt, c *apiv1.Checkpoint) bool {
	writer, restart := v.Attempt(a.JobId, c.Fence.GetAttempt()), v.Attempt(a.JobId, c.Fence.GetAttempt()+1)
	if writer == nil || restart == nil {
		return false
	}
	stage := findWriter(stepsOf(v, writer), c)
	if stage == nil {
		hasBegunAnew := 0 < restart.FirstTrainingStep && restart.FirstTrainingStep < restart.Resume.GetStep()
		return hasBegunAnew && MayRunSeveral(v, a.JobId) && !readScript(v, a.JobId).hasSweep()
	}
	lastTry := scripts.FindLast(v, a, func(later *apiv1.Attempt) bool { return slices.ContainsFunc(stepsOf(v, later), stage.differsAsTrial) })
	return lastTry == writer && !stage.isTrialOfSweep(v, writer)
}
