package resumes

import (
	"fmt"
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file is about a job whose saves are out of Muster's sight, but perhaps not out of its program's: a script may move them to
// other storage, or fall back on a backup. Such a job starts, and is held if it is then seen to start over.

// mayResumeUnseen reports whether a job without a resume point may start all the same. A start from the beginning must be
// recognisable, and must find no spare to overwrite.
func mayResumeUnseen(v *state.View, job *apiv1.Job, lastRun *apiv1.Attempt) bool {
	if !mayLoadUnseen(v, job) {
		return false
	}
	ledger := v.Ledger(job.Id)
	hasNumberedName := func(c *apiv1.Checkpoint) bool { return hasVanished(c) && c.Step > 0 && checkpoint.IsNumbered(c) }
	mayBeElsewhere := slices.ContainsFunc(ledger, hasVanished) || slices.ContainsFunc(ledger, (*apiv1.Checkpoint).GetHasBackup)
	return mayBeElsewhere && (showsStartInLog(v, lastRun) || slices.ContainsFunc(ledger, hasNumberedName))
}

// mayContinueUnseen is mayResumeUnseen for the first start of a job with --from-job. The earlier job may have moved each save before a
// scan saw it. The first reported step decides, also in a script with several trainings.
func mayContinueUnseen(v *state.View, job *apiv1.Job) bool {
	predecessor := findPredecessor(v, job.Id)
	isWatched := policy.Applies(job.Spec) && policy.Watches(job.Spec, policy.LostSaves)
	if predecessor == nil || !isWatched || !mayLoadUnseen(v, job) {
		return false
	}
	isInPlace := func(c *apiv1.Checkpoint) bool {
		return c.Origin != apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN && !hasVanished(c)
	}
	hasLittleToLose := !mayHaveHadSaves(v, predecessor)
	return !slices.ContainsFunc(v.Ledger(job.Id), isInPlace) && (hasLittleToLose || predecessor.FirstTrainingStep > 0)
}

func mayLoadUnseen(v *state.View, job *apiv1.Job) bool {
	return v.Level() >= level.SoundResumes && picksItsOwn(v, job) && job.Spec.Checkpoint.GetLocalDirMb() == 0
}

// findPredecessor returns the last attempt that ran of the job that --from-job names; nil if there is none, or it has left the state.
func findPredecessor(v *state.View, job uint32) (last *apiv1.Attempt) {
	for a := range v.Attempts(v.Job(job).Spec.Checkpoint.GetFromJobId()) {
		if a.StartTime != nil {
			last = a
		}
	}
	return last
}

// mayHaveHadSaves is false for an ended job whose last attempt has shown no save, and which ran for too short a time to count as progress.
func mayHaveHadSaves(v *state.View, last *apiv1.Attempt) bool {
	ranLong := last.EndTime.GetSeconds()-findFirstStart(v, last.JobId).Unix() >= int64(v.Settings().ProgressAfterS)
	return ranLong || last.Resume != nil || last.HasSaved
}

// hasVanished reports whether a sound save is not at its path, although Muster has not moved it. The check before a restart calls such
// a save torn. A program that commits its saves loads only what Muster names.
func hasVanished(c *apiv1.Checkpoint) bool {
	wasSound := (isComplete(c) || c.Pruned) && !c.Skipped && !c.Abandoned && !c.Excluded
	return wasSound && (c.Pruned || c.Torn) && c.AsidePath == "" && !checkpoint.IsCommitted(c)
}

// showsStartInLog reports whether the first step that the next attempt reports will be one of the training that has lost its saves.
func showsStartInLog(v *state.View, lastRun *apiv1.Attempt) bool {
	return lastRun.FirstTrainingStep > 0 && (!trainings.MayRunSeveral(v, lastRun.JobId) || trainings.WasSavingAtItsEnd(v, lastRun))
}

// JudgeFirstStep returns the cause and the remedy if the first step that an attempt has reported shows that it has started over
// for lack of a save; otherwise nothing.
func JudgeFirstStep(v *state.View, a *apiv1.Attempt) string {
	saver := findLastWithSaves(v, a)
	if saver == nil || a.FirstTrainingStep == 0 || saver.FirstTrainingStep == 0 {
		return ""
	}
	isContinued := saver.JobId != a.JobId
	if !isContinued && !showsStartInLog(v, saver) {
		return ""
	}
	// A predecessor that has loaded an older job's save by itself has begun at the same step.
	if older := saver.GetUnusedCheckpointStep(); isContinued && older > 0 && a.FirstTrainingStep > older {
		return ""
	}
	for earlier := range v.Attempts(saver.JobId) {
		if earlier.FirstTrainingStep > 0 && a.FirstTrainingStep > earlier.FirstTrainingStep {
			return ""
		}
	}
	return describeNewStart(v, a, "reported", a.FirstTrainingStep)
}

// JudgeSave is JudgeFirstStep for a save of the attempt, which also tells which training has started over.
func JudgeSave(v *state.View, a *apiv1.Attempt, saved *apiv1.Checkpoint) string {
	isLostAndFurther := func(c *apiv1.Checkpoint) bool {
		isBeside := path.Dir(c.Path) == path.Dir(saved.Path) && c.Fence.GetAttempt() < a.Number
		return isBeside && hasVanished(c) && c.Step > saved.Step && isSameSeries(c, checkpoint.Point(saved))
	}
	isFirstOfTraining := !slices.ContainsFunc(v.Ledger(a.JobId), func(c *apiv1.Checkpoint) bool {
		return c.Fence.GetAttempt() == a.Number && c.Path != saved.Path && path.Dir(c.Path) == path.Dir(saved.Path) && c.Step > saved.Step
	})
	if saved.Step == 0 || findLastWithSaves(v, a) == nil || !isFirstOfTraining || !slices.ContainsFunc(v.Ledger(a.JobId), isLostAndFurther) {
		return ""
	}
	return describeNewStart(v, a, "saved", saved.Step)
}

// findLastWithSaves returns the last attempt that had a save, if a has started without one and no person has accepted that;
// otherwise nil.
func findLastWithSaves(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	job := v.Job(a.JobId)
	hasSave := a.Resume != nil || a.LocalResume != nil
	if v.Level() < level.SoundResumes || hasSave || !policy.Watches(job.Spec, policy.LostSaves) {
		return nil
	}
	isLeft := func(c *apiv1.Checkpoint) bool { return c.Fence.GetAttempt() < a.Number && mayBeSound(c) }
	if slices.ContainsFunc(v.Ledger(job.Id), isLeft) {
		return nil
	}
	for {
		lastRun, rollback, wasReleased := sinceLastRun(v, a)
		if isFirstRun := lastRun == nil && rollback == nil && !wasReleased; isFirstRun {
			if predecessor := findPredecessor(v, job.Id); predecessor != nil && mayHaveHadSaves(v, predecessor) {
				return predecessor
			}
		}
		if a = lastRun; a == nil || a.Resume != nil || a.HasSaved {
			return a
		}
	}
}

func describeNewStart(v *state.View, a *apiv1.Attempt, verb string, step uint64) string {
	return fmt.Sprintf("held: it had checkpoints, none is left to resume from%s, and its program has started over: it %s step %d; "+
		"see: muster checkpoint list %d; to let it go on, run: muster release %[4]d", describeLast(v.Ledger(a.JobId)), verb, step, a.JobId)
}
