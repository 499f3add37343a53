package ledger

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file records which other job may have saved a checkpoint. checkpoint.OriginsAmongRivals then decides whose it is.

// noteRival sets the rival of a scanned checkpoint that has its first origin, if there is one.
func noteRival(v *state.View, e *apiv1.Checkpoint, self checkpoint.Writer, others []checkpoint.Writer) {
	switch {
	case e.Origin == originUncertain:
		e.RivalJobId, e.RivalDeclares = e.OtherJobId, true
	case e.Origin == originOwn && e.OtherJobId == 0:
		e.RivalJobId = findUndeclaredRival(v, self.Job, e)
	case e.Origin == originForeign && !ranAtSave(self, e) && self.Job.Spec.Checkpoint.GetAcceptOlder():
		e.RivalJobId = findOtherRun(v, e, self.Job, others)
	}
	if e.RivalJobId != 0 && !ranAtSave(self, e) {
		e.WriteEvidence = apiv1.WriteEvidence_WRITE_EVIDENCE_NONE
	}
}

// findUndeclaredRival returns a job of the same user that ran when a checkpoint was saved, and does not say where it saves; 0 if none did.
func findUndeclaredRival(v *state.View, job *apiv1.Job, e *apiv1.Checkpoint) uint32 {
	if e.WriteEvidence == apiv1.WriteEvidence_WRITE_EVIDENCE_SEEN || checkpoint.IsPrivate(job, e.Path) {
		return 0
	}
	// A node that is lost or busy has not seen the program's arguments. The released levels take the script's words for them.
	readsScript := v.Level() < level.Verdicts && e.WriteEvidence == apiv1.WriteEvidence_WRITE_EVIDENCE_UNSPECIFIED
	isToldToSaveThere := readsScript && hasOneNode(v, job) && namesRun(v, job, job, e)
	for a := range v.AllAttempts() {
		if a.JobId == job.Id || !checkpoint.MayHaveSaved(a, e) {
			continue
		}
		other := v.Job(a.JobId)
		isEvaluation := other.GetStatus().GetEvaluatedJobId() != 0
		maySaveAnywhere := other != nil && len(other.Spec.Checkpoint.GetDirectories()) == 0 && !isEvaluation
		if !maySaveAnywhere || other.Owner.GetUid() != job.Owner.GetUid() || checkpoint.LiesInDirectoryOf(job, other, e.Path) {
			continue
		}
		worksElsewhere := checkpoint.Within(e.Path, job.Spec.WorkDir) && !checkpoint.Within(e.Path, other.Spec.WorkDir)
		if !isToldToSaveThere || !worksElsewhere && namesRun(v, other, job, e) {
			return other.Id
		}
	}
	return 0
}

// hasOneNode is false for a job that may lack evidence for every save, so that a word of its script would always decide.
func hasOneNode(v *state.View, job *apiv1.Job) bool {
	return len(v.Attempt(job.Id, job.Status.Attempt).GetPlacement().GetEpochs()) == 1
}

// namesRun reports whether a job's script or arguments have the name of the subdirectory in which declarer has found a checkpoint.
// Comments do not count, and neither do paths, which often lead to another job's model.
func namesRun(v *state.View, job, declarer *apiv1.Job, e *apiv1.Checkpoint) bool {
	run := strings.TrimSuffix(path.Dir(e.Path), "/checkpoints")
	if checkpoint.Within(checkpoint.DeclaredAbove(declarer, e.Path), run) {
		return false
	}
	name := path.Base(run)
	isBreak := func(r rune) bool { return strings.ContainsRune(" \t\r\n\"'=;()", r) }
	hasName := func(line string) bool {
		line, _, _ = strings.Cut(line, "#")
		return strings.Contains(line, name) && slices.Contains(strings.FieldsFunc(line, isBreak), name)
	}
	lines := strings.Split(string(v.Blob(job.Spec.ScriptBlob).GetData()), "\n")
	return slices.ContainsFunc(lines, hasName) || slices.ContainsFunc(job.Spec.Args, hasName)
}

// IsNeighborsStep reports whether a job's declared directories are known to hold a save of a step that is, or may be, that of a job
// which has run beside it.
func IsNeighborsStep(v *state.View, job *apiv1.Job, step uint64) bool {
	isRivals := func(c *apiv1.Checkpoint) bool { return c.Step == step && c.Excluded && checkpoint.HasRival(c) }
	isOwnThere := func(c *apiv1.Checkpoint) bool {
		return c.Step == step && !c.Excluded && !c.Pruned && checkpoint.DeclaredAbove(job, c.Path) != ""
	}
	for a := range v.LiveAttempts() {
		isNeighbor := a.JobId != job.Id && a.EndTime == nil && v.Job(a.JobId).Owner.GetUid() == job.Owner.GetUid()
		if isNeighbor && slices.ContainsFunc(v.Ledger(a.JobId), isOwnThere) {
			return true
		}
	}
	return slices.ContainsFunc(v.Ledger(job.Id), isRivals)
}

// findOtherRun returns a job that may have saved a checkpoint which is older than the job, if that lies apart from all checkpoints of the
// job's earlier submissions; otherwise 0.
func findOtherRun(v *state.View, e *apiv1.Checkpoint, job *apiv1.Job, others []checkpoint.Writer) (rival uint32) {
	directory, hasEarlierSaves := path.Dir(checkpoint.StepRoot([]*apiv1.Checkpoint{e})[0]), false
	for _, other := range others {
		if !isSameCommand(other.Job.Spec, job.Spec) {
			if checkpoint.DeclaredAbove(other.Job, e.Path) != "" && ranAtSave(other, e) {
				rival = other.Job.Id
			}
			continue
		}
		for _, c := range other.Ledger {
			if !c.Excluded && checkpoint.Within(c.Path, directory) {
				return 0
			}
			hasEarlierSaves = hasEarlierSaves || !c.Excluded && checkpoint.DeclaredAbove(job, c.Path) != ""
		}
	}
	if !hasEarlierSaves {
		return 0
	}
	return cmp.Or(rival, findUndeclaredRival(v, job, e))
}

func ranAtSave(w checkpoint.Writer, e *apiv1.Checkpoint) bool {
	return slices.ContainsFunc(w.Attempts, func(a *apiv1.Attempt) bool { return checkpoint.MayHaveSaved(a, e) })
}

func isSameCommand(a, b *apiv1.JobSpec) bool {
	return a.ScriptBlob == b.ScriptBlob && a.Name == b.Name && a.WorkDir == b.WorkDir && slices.Equal(a.Args, b.Args)
}

// inheritRival keeps what was known of an earlier entry of the same path. The last save before a crash often has no evidence of its own.
func inheritRival(e, before *apiv1.Checkpoint, isNamed bool) {
	if checkpoint.SameSave(before, e) && e.Origin != originCommitted && !isNamed {
		e.RivalJobId, e.RivalDeclares = before.RivalJobId, before.RivalDeclares
	}
	if e.RivalJobId != 0 && before.Origin == originOwn {
		e.WriteEvidence = cmp.Or(e.WriteEvidence, before.WriteEvidence)
	}
}

// withOrigins returns the ledger with the origins that follow from the evidence for all its entries.
func withOrigins(tx txn.Tx, job *apiv1.Job, ledger []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	if !slices.ContainsFunc(ledger, checkpoint.HasRival) {
		return ledger
	}
	for i, origin := range checkpoint.OriginsAmongRivals(job, ledger) {
		if ledger[i].Origin == origin {
			continue
		}
		ledger = recovery.Change(ledger, i, func(c *apiv1.Checkpoint) {
			c.Origin, c.OtherJobId, c.Revision = origin, cmp.Or(c.OtherJobId, c.RivalJobId), tx.Revision
			if origin == originOwn && !c.Shared {
				c.OtherJobId = 0
			}
		})
	}
	return ledger
}
