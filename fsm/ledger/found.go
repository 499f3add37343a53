package ledger

import (
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file has the rules for checkpoints in found directories, of which there are none below level.FoundDirectories.
// Invariant: either all entries of a ledger are in found directories, or none is.

// admit reports whether a checkpoint may be entered, and keeps the invariant.
func admit(tx txn.Tx, e *apiv1.Checkpoint, committed bool) bool {
	job := tx.State.Job(e.JobId)
	if e.FoundDirectory != "" && !committed {
		return admitsFound(tx.View(), job, e)
	}
	e.FoundDirectory = ""
	endSearch(tx, job)
	return true
}

// admitsFound reports whether a checkpoint in a found directory is taken for the job's.
func admitsFound(v *state.View, job *apiv1.Job, e *apiv1.Checkpoint) bool {
	entries := v.Ledger(job.Id)
	isWellFormed := e.FoundDirectory == path.Dir(e.Path) && !strings.ContainsFunc(e.Path, unicode.IsControl)
	namesItsOwn := !checkpoint.IsSearched(job.Spec) || len(entries) > 0 && !checkpoint.IsFound(v.Ledger(job.Id))
	if !isWellFormed || namesItsOwn || checkpoint.Attribute(e, writerOfJob(v, job), nil).Origin == originForeign {
		return false
	}
	if isCertain := e.Origin == originOwn; isCertain || continuesSeries(entries, e) {
		return true
	}
	for other := range v.Jobs(0) {
		if other.Id != job.Id && other.Owner.GetUid() == job.Owner.GetUid() && mayHaveSaved(v, other, job, e) {
			return false
		}
	}
	return true
}

func continuesSeries(entries []*apiv1.Checkpoint, e *apiv1.Checkpoint) bool {
	beside := slices.DeleteFunc(slices.Clone(entries), func(c *apiv1.Checkpoint) bool {
		return c.FoundDirectory != e.FoundDirectory
	})
	series := checkpoint.Series(append(beside, e))
	return slices.Contains(series[:len(beside)], series[len(beside)])
}

// mayHaveSaved reports whether another job ran at the time of a save, and has as good a claim to its place.
func mayHaveSaved(v *state.View, other, job *apiv1.Job, e *apiv1.Checkpoint) bool {
	hasRun, saved := false, e.ModifyTime.GetSeconds()
	for a := range v.Attempts(other.Id) {
		wasOver := a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDED && a.EndTime.GetSeconds() < saved
		hasRun = hasRun || a.StartTime != nil && a.StartTime.Seconds <= saved && !wasOver
		// A save just before an exit often seems later than that, because another clock dates it.
		if !hasRun && v.Level() >= level.OwnSaves && checkpoint.MayHaveSaved(a, e) {
			hasRun = writerOfJob(v, job).RanBeside(checkpoint.Writer{Attempts: []*apiv1.Attempt{a}})
		}
	}
	switch {
	case !hasRun || other.Status.EvaluatedJobId == job.Id:
		return false
	case len(other.Spec.Checkpoint.GetDirectories()) > 0:
		return checkpoint.DeclaredAbove(other, e.Path) != ""
	case checkpoint.IsFound(v.Ledger(other.Id)):
		return slices.Contains(checkpoint.FoundDirectories(v.Ledger(other.Id)), e.FoundDirectory)
	}
	isAsNear := len(other.Spec.WorkDir) >= len(job.Spec.WorkDir) && checkpoint.Holds(other.Spec.WorkDir, []string{e.Path})
	return isAsNear || other.Spec.WorkDir == job.Spec.WorkDir
}

// endSearch is for a job that now says itself where it saves. Found checkpoints in its declared directories become
// ordinary ones, and the others count as gone.
func endSearch(tx txn.Tx, job *apiv1.Job) {
	if !checkpoint.IsFound(tx.View().Ledger(job.Id)) {
		return
	}
	var entries []*apiv1.Checkpoint
	for _, c := range tx.State.Ledger(job.Id) {
		c = state.CopyCheckpoint(c)
		c.FoundDirectory, c.Revision = "", tx.Revision
		if checkpoint.DeclaredAbove(job, c.Path) == "" {
			c.Pruned, c.Reason = true, "its files were left alone, but the job has neither declared nor committed it"
		}
		entries = append(entries, c)
	}
	PutChanged(tx, job, entries)
}

// FollowOptions ends the search if a job's new options rule it out. A narrower directory may also show which saves are the job's.
func FollowOptions(tx txn.Tx, job *apiv1.Job) {
	if !checkpoint.IsSearched(job.Spec) {
		endSearch(tx, job)
	}
	if entries := tx.State.Ledger(job.Id); slices.ContainsFunc(entries, checkpoint.HasRival) {
		PutChanged(tx, job, entries)
	}
}
