package ledger

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/recovery"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/resumecheck"
)

// No entry or command has the fields of this file below level.SetAside, so nothing here needs to compare the level.

// maxEarlierSaves bounds Checkpoint.earlier_saves, as the protocol says.
const maxEarlierSaves = 8

// RecordMove takes in an agent's report if it is about files that are set aside or brought back, and reports whether it was.
func RecordMove(tx txn.Tx, job uint32, seen *logv1.CheckpointSeen) bool {
	e, entries := seen.Checkpoint, tx.State.Ledger(job)
	at := recovery.Find(entries, e.Path)
	if !seen.Moved {
		isMissed := e.Pruned && at >= 0 && entries[at].AsidePath != "" // The files are not gone.
		return isMissed || resumecheck.IsStandIn(e, entries)
	}
	isWellFormed := len(e.AsidePath) <= bounds.MaxPathBytes && len(e.AsideMessage) <= bounds.MaxNameBytes
	if at >= 0 && entries[at].ManifestHash == e.ManifestHash && isWellFormed {
		putLedger(tx, job, recovery.Change(entries, at, func(c *apiv1.Checkpoint) {
			c.AsidePath, c.AsideMessage, c.Revision = e.AsidePath, e.AsideMessage, tx.Revision
			c.LacksStandIn = e.LacksStandIn
		}))
	}
	return true
}

// RecordCopy takes in an agent's report that it has made or removed the kept copy of an entry, or has failed to make it.
func RecordCopy(tx txn.Tx, job uint32, e *apiv1.Checkpoint) {
	entries := tx.State.Ledger(job)
	at := recovery.Find(entries, e.Path)
	isWellFormed := len(e.KeptCopy.GetAsidePath()) <= bounds.MaxPathBytes && len(e.KeptCopy.GetMessage()) <= bounds.MaxNameBytes
	if at >= 0 && isWellFormed {
		putLedger(tx, job, recovery.Change(entries, at, func(c *apiv1.Checkpoint) { c.KeptCopy, c.Revision = e.KeptCopy, tx.Revision }))
	}
}

// keepAside gives a checkpoint that is about to be entered what its path's entry records of files that are set aside. If those are
// another save, their entry becomes an earlier save of the new one, which so inherits none of its marks.
func keepAside(tx txn.Tx, e *apiv1.Checkpoint) {
	e.AsidePath, e.AsideMessage, e.Restored, e.EarlierSaves = "", "", false, nil
	e.LacksStandIn, e.KeptCopy = false, nil
	entries := tx.State.Ledger(e.JobId)
	at := recovery.Find(entries, e.Path)
	if at < 0 {
		return
	}
	old := entries[at]
	e.EarlierSaves = old.EarlierSaves
	if old.KeptCopy.GetAsidePath() != "" || old.ManifestHash == e.ManifestHash { // A failed copy concerns only the old save.
		e.KeptCopy = old.KeptCopy
	}
	switch {
	case old.ManifestHash == e.ManifestHash:
		e.AsidePath, e.Restored = old.AsidePath, old.Restored
	case old.AsidePath != "":
		kept := old.EarlierSaves[max(0, len(old.EarlierSaves)-maxEarlierSaves+1):]
		e.EarlierSaves = append(slices.Clone(kept), &apiv1.EarlierSave{
			AsidePath: old.AsidePath, Step: old.Step, Bytes: old.Bytes, ModifyTime: old.ModifyTime, Attempt: old.Fence.GetAttempt(),
			Message: cmp.Or(old.SkipMessage, old.Reason),
		})
		putLedger(tx, e.JobId, slices.Delete(slices.Clone(entries), at, at+1))
	}
}

// restoration returns the entry to change, and how, when a person says that files are no longer set aside. named is the path of an
// entry, or the aside_path of an earlier save.
func restoration(entries []*apiv1.Checkpoint, named string) (path string, change func(*apiv1.Checkpoint)) {
	isNamed := func(s *apiv1.EarlierSave) bool { return s.AsidePath == named }
	for _, c := range entries {
		if c.KeptCopy != nil && isNamed(c.KeptCopy) {
			return c.Path, func(e *apiv1.Checkpoint) { e.KeptCopy = nil }
		}
		if slices.ContainsFunc(c.EarlierSaves, isNamed) {
			return c.Path, func(e *apiv1.Checkpoint) { e.EarlierSaves = slices.DeleteFunc(slices.Clone(e.EarlierSaves), isNamed) }
		}
	}
	return named, func(e *apiv1.Checkpoint) { e.AsidePath, e.AsideMessage, e.Restored = "", "", true }
}
