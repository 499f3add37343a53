package resumes

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// DescribeBadSave returns the fault and the remedy if a job's newest save should be set aside, but is in a found
// directory. Otherwise it returns nothing.
func DescribeBadSave(v *state.View, job uint32) string {
	if !checkpoint.IsFound(v.Ledger(job)) {
		return ""
	}
	var sound *apiv1.Checkpoint
	outcome := "start from the beginning"
	if candidates := checkpoint.Candidates(v.Ledger(job), nil); len(candidates) > 0 {
		sound, outcome = candidates[0], describeResume(candidates[0].Step)
	} else {
		outcome += warnOfUnlisted(v.Ledger(job))
	}
	for _, c := range slices.Backward(v.Ledger(job)) {
		isReplaced := sound != nil && records.Later(sound.ModifyTime, c.ModifyTime) && sound.Step >= c.Step
		// No program loads a save that still has its temporary name.
		isTorn := isPartial(c) && !strings.Contains(strings.TrimPrefix(c.Path, c.FoundDirectory), "tmp")
		if c.Pruned || isReplaced || !isTorn && !c.Skipped {
			continue
		}
		if sound == nil && hasSpare(c) {
			return describeSpare(job) + fmt.Sprintf(", and run: muster restart %d --now", job)
		}
		fault := "is incomplete"
		if c.Skipped {
			fault = "may have diverged"
		}
		// The path must not come last, where a full stop would be copied with it.
		return fmt.Sprintf("the newest save %s, and Muster moves no files without --checkpoint-dir; "+
			"run: muster restart %d --now %s (to set it aside and %s)", fault, job, checkpoint.DeclaringOptions(v.Ledger(job)), outcome)
	}
	return ""
}

// listBadFound returns the found saves that are rejected or torn, and that a program may still take for its newest.
func listBadFound(v *state.View, job uint32) []*apiv1.Checkpoint {
	return slices.DeleteFunc(slices.Clone(v.Ledger(job)), func(c *apiv1.Checkpoint) bool {
		isBad := c.Skipped || isTornBesideWhole(v.Ledger(job), c)
		return c.FoundDirectory == "" || !isBad || !isNewestInSight(v.Ledger(job), c)
	})
}

// isTornBesideWhole needs a complete save of the same series. Without one, the program may only have a layout of its own.
func isTornBesideWhole(ledger []*apiv1.Checkpoint, c *apiv1.Checkpoint) bool {
	return isPartial(c) && slices.ContainsFunc(ledger, func(other *apiv1.Checkpoint) bool {
		return isComplete(other) && other.FoundDirectory == c.FoundDirectory && isSameSeries(c, checkpoint.Point(other))
	})
}

// isNewestInSight reports whether a save is at its path, and no sound one was saved beside it since.
func isNewestInSight(ledger []*apiv1.Checkpoint, c *apiv1.Checkpoint) bool {
	replaces := func(other *apiv1.Checkpoint) bool {
		isSound := isComplete(other) && !other.Skipped && !other.Abandoned && (!other.WeightsOnly || c.WeightsOnly)
		return isSound && path.Dir(other.Path) == path.Dir(c.Path) && records.Later(other.ModifyTime, c.ModifyTime)
	}
	return !c.Pruned && c.AsidePath == "" && !slices.ContainsFunc(ledger, replaces)
}

// HasFailedOnBadSave reports whether an attempt, which may be nil, has got nowhere beside a bad save.
// Only that shows that the program does not pass over such a save by itself.
func HasFailedOnBadSave(v *state.View, a *apiv1.Attempt) bool {
	wasWarned := slices.ContainsFunc(a.GetWarnings(), func(w *apiv1.AttemptWarning) bool {
		return w.Kind == apiv1.AttemptWarning_KIND_NEEDS_CHECKPOINT_DIR
	})
	if !wasWarned || a.Failure != apiv1.FailureClass_FAILURE_CLASS_USER_CODE || a.Restart != nil {
		return false
	}
	if v.Level() >= level.SoundResumes && trainings.HasDroppedOneOfSeveral(v, a) {
		return false // The save concerns only that trial.
	}
	hasRunLong := a.EndTime.GetSeconds()-a.StartTime.GetSeconds() >= int64(v.Settings().ProgressAfterS)
	hasTrained := a.Progress.GetStep() > a.Resume.GetStep() || hasRunLong
	return !checkpoint.Advanced(v.Ledger(a.JobId), a.Number) && (a.BadOutput != nil || !hasTrained)
}
