package ledger

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// keptFailing is a code as well as a message, and must never be reworded. In the states of level 10 it alone tells
// SkipTo's entries from other skipped ones, so replicas with two wordings would resume from different checkpoints.
const keptFailing = "the job kept failing when it resumed from it"

// SkipTo makes a job resume from one of its candidates, by skipping the better ones.
func SkipTo(tx txn.Tx, job *apiv1.Job, target *apiv1.Checkpoint) {
	candidates := checkpoint.Candidates(tx.State.Ledger(job.Id), job.Spec.Checkpoint)
	better := candidates[:slices.Index(candidates, target)]
	setSkipped(tx, job, keptFailing, func(c *apiv1.Checkpoint) bool { return slices.Contains(better, c) })
}

// Reject skips a resume point for good, unless its path has another save by now.
func Reject(tx txn.Tx, job *apiv1.Job, p *apiv1.ResumePoint, why string) {
	setSkipped(tx, job, why, func(c *apiv1.Checkpoint) bool { return c.Path == p.Path && c.ManifestHash == p.ManifestHash })
}

// isSkippedForTry recognises the entries of SkipTo, which may be sound.
func isSkippedForTry(c *apiv1.Checkpoint) bool { return c.SkipMessage == keptFailing }

// IsRejected reports whether a checkpoint may hold a divergence, or was rolled back.
func IsRejected(c *apiv1.Checkpoint) bool { return c.Abandoned || c.Skipped && !isSkippedForTry(c) }

// Unskip takes back the skipping of a step, because that has not helped.
func Unskip(tx txn.Tx, job *apiv1.Job, step uint64) {
	setSkipped(tx, job, "", func(c *apiv1.Checkpoint) bool { return c.Skipped && c.Step == step && !HasDiverged(c) })
}

// UnskipForNewCode takes back SkipTo, because the old code may have been at fault, unless the job has saved since.
func UnskipForNewCode(tx txn.Tx, job *apiv1.Job) {
	unskipNewest(tx, job, isSkippedForTry)
}

// UnskipNaN gives a job that now accepts NaN weights the checkpoints that were skipped for them, unless it has saved since.
func UnskipNaN(tx txn.Tx, job *apiv1.Job) {
	unskipNewest(tx, job, func(c *apiv1.Checkpoint) bool { return HasDiverged(c) && !c.Abandoned })
}

func unskipNewest(tx txn.Tx, job *apiv1.Job, which func(*apiv1.Checkpoint) bool) {
	entries := tx.State.Ledger(job.Id)
	setSkipped(tx, job, "", func(c *apiv1.Checkpoint) bool {
		isLater := func(other *apiv1.Checkpoint) bool {
			return !other.Skipped && !other.Abandoned && records.Later(checkpoint.Point(other).SaveTime, checkpoint.Point(c).SaveTime)
		}
		return c.Skipped && which(c) && !slices.ContainsFunc(entries, isLater)
	})
}

// SkipAfterBadOutput skips the checkpoints of an attempt that may hold what its output has shown, if it has shown a failure.
// unaffected has the paths of the saves that the attempt's other trainings have written.
func SkipAfterBadOutput(tx txn.Tx, a *apiv1.Attempt, unaffected map[string]bool) {
	if a.BadOutput == nil {
		return
	}
	job, entries := tx.State.Job(a.JobId), tx.State.Ledger(a.JobId)
	isUnaffected := func(c *apiv1.Checkpoint) bool { return unaffected[c.Path] }
	isInDoubt := func(c *apiv1.Checkpoint) bool {
		return !isUnaffected(c) && MayBeSpoiled(tx.View(), a, checkpoint.Point(c))
	}
	// A save of another training is nothing that this one could resume from.
	own := slices.DeleteFunc(checkpoint.Candidates(entries, job.Spec.Checkpoint), isUnaffected)
	spared := findSpared(tx.View(), a, own, isInDoubt)
	setSkipped(tx, job, "it may hold the failure that followed: "+a.BadOutput.Message, func(c *apiv1.Checkpoint) bool {
		hasBetterReason := c.Skipped && HasDiverged(c)
		return isInDoubt(c) && !hasBetterReason && (spared == nil || !isSavedNoLater(c, spared))
	})
}

// findSpared returns the candidate up to which finite weights outweigh the doubt; nil if there is none.
func findSpared(v *state.View, a *apiv1.Attempt, candidates []*apiv1.Checkpoint, isInDoubt func(*apiv1.Checkpoint) bool) *apiv1.Checkpoint {
	var finite []*apiv1.Checkpoint
	var closeCall *apiv1.Checkpoint
	hasOther := false
	for _, c := range candidates {
		switch {
		case c.WeightsOnly != candidates[0].WeightsOnly:
		case !isInDoubt(c):
			hasOther = true
		case c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE:
			finite = append(finite, c)
		case mayPrecedeGoodLine(v, a, c):
			closeCall = c
		}
	}
	// Without a good line, a program whose every loss is NaN could creep on from save to save.
	hasTrained := a.BadOutput.GoodStep > 0 || a.BadOutput.GoodTime != nil
	switch {
	case len(finite) == 0 && !hasOther:
		return closeCall
	case len(finite) == 0:
		return nil
	case a.DivergedStep != nil && RejectsNaN(v.Job(a.JobId), a): // This failure shows in the weights, so the newest finite ones are from before it.
		return finite[0]
	case !hasOther && hasTrained: // The oldest is the job's best chance, and its last.
		return finite[len(finite)-1]
	}
	return nil
}

// mayPrecedeGoodLine reports whether a save is in doubt only by a time that is too close to tell. A node dates a line by
// its reading before, so the last good loss may have been printed some seconds later.
func mayPrecedeGoodLine(v *state.View, a *apiv1.Attempt, c *apiv1.Checkpoint) bool {
	const readingPauseS = 3
	saved := checkpoint.Point(c)
	isClose := a.BadOutput.GoodTime != nil && saved.SaveTime.GetSeconds() <= a.BadOutput.GoodTime.Seconds+readingPauseS
	if v.Level() >= level.SoundResumes && hasReadGoodLineBefore(a, saved) {
		return false
	}
	return v.Level() >= level.EarlierTrainings && isClose && !hasComparableStep(v, a.BadOutput, saved) && !HasDiverged(c)
}

// hasReadGoodLineBefore goes by the report of the last finite loss, which is dated after its reading.
func hasReadGoodLineBefore(a *apiv1.Attempt, saved *apiv1.ResumePoint) bool {
	loss, bad := a.FiniteLoss, a.BadOutput
	isOfGoodLine := loss != nil && loss.Step == bad.GoodStep && !records.Later(bad.GoodTime, loss.Time)
	return isOfGoodLine && records.Later(saved.SaveTime, loss.Time)
}

// ListCloseCalls returns the saves that may have been spared after a NaN only because they were too close to it to tell, and
// that no later attempt has followed with another save.
func ListCloseCalls(v *state.View, job *apiv1.Job) []*apiv1.Checkpoint {
	entries := v.Ledger(job.Id)
	return slices.DeleteFunc(checkpoint.Candidates(entries, job.Spec.Checkpoint), func(c *apiv1.Checkpoint) bool {
		writer := v.Attempt(job.Id, c.Fence.GetAttempt())
		if bad := writer.GetBadOutput(); bad == nil || bad.IsFailureLine || checkpoint.IsSound(c) {
			return true
		}
		follows := func(later *apiv1.Checkpoint) bool {
			return later.Fence.GetAttempt() > writer.Number && path.Dir(later.Path) == path.Dir(c.Path)
		}
		return !MayBeSpoiled(v, writer, checkpoint.Point(c)) || !mayPrecedeGoodLine(v, writer, c) || slices.ContainsFunc(entries, follows)
	})
}

// hasComparableStep is false for a number far beyond the log's, which counts something else, such as tokens or an environment's steps.
func hasComparableStep(v *state.View, bad *apiv1.BadOutput, saved *apiv1.ResumePoint) bool {
	hasOwnCounter := v.Level() >= level.EarlierTrainings && saved.Step-min(saved.Step, bad.GoodStep) > bad.GoodStep
	return bad.GoodStep > 0 && saved.Step > 0 && !hasOwnCounter
}

// isSavedNoLater reports whether a checkpoint is of the same step as another, or was saved before it.
func isSavedNoLater(c, other *apiv1.Checkpoint) bool {
	return c.Step == other.Step || records.Later(checkpoint.Point(other).SaveTime, checkpoint.Point(c).SaveTime)
}

// MayBeSpoiled reports whether an attempt has saved a checkpoint too close to the failure in its output. That includes the last good
// step: its loss was computed before its update. Without comparable step numbers the times decide.
func MayBeSpoiled(v *state.View, a *apiv1.Attempt, saved *apiv1.ResumePoint) bool {
	bad := a.BadOutput
	switch {
	case bad == nil || saved.Attempt != a.Number:
		return false
	case hasComparableStep(v, bad, saved):
		return saved.Step >= bad.GoodStep
	}
	return saved.SaveTime == nil || !records.Later(bad.GoodTime, saved.SaveTime)
}

// setSkipped skips some entries for a reason, or takes that back if the reason is empty.
func setSkipped(tx txn.Tx, job *apiv1.Job, why string, which func(*apiv1.Checkpoint) bool) {
	ledger := tx.State.Ledger(job.Id)
	if !slices.ContainsFunc(ledger, which) {
		return
	}
	for i, c := range ledger {
		if which(c) {
			ledger = recovery.Change(ledger, i, func(c *apiv1.Checkpoint) { c.Skipped, c.SkipMessage, c.Revision = why != "", why, tx.Revision })
		}
	}
	PutChanged(tx, job, ledger)
}
