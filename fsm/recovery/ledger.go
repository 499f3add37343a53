package recovery

import (
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// MaxEntries bounds a ledger, as the protocol says.
	MaxEntries = 128
	// MaxPinned bounds the pinned entries of a ledger, so that there is always one to forget.
	MaxPinned = 64

	complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
)

// Find returns the position of a path's entry, or -1.
func Find(ledger []*apiv1.Checkpoint, path string) int {
	return slices.IndexFunc(ledger, func(c *apiv1.Checkpoint) bool { return c.Path == path })
}

// Enter returns a ledger with a new entry at its end, in place of that of the same path, and the entry as it is there. Files that are as they were
// entered before keep their writer, whoever finds them again; then nothing changes, unless the entry was out of the choice or is judged otherwise
// now. The entry must belong to the caller.
func Enter(ledger []*apiv1.Checkpoint, e *apiv1.Checkpoint) ([]*apiv1.Checkpoint, *apiv1.Checkpoint) {
	e.Regressed = e.Verdict == complete && slices.ContainsFunc(ledger, func(c *apiv1.Checkpoint) bool {
		return c.Verdict == complete && c.Fence.Attempt == e.Fence.Attempt && c.Step >= e.Step && !sameFiles(c, e)
	})
	next := slices.Clone(ledger)
	if i := Find(ledger, e.Path); i >= 0 {
		old := ledger[i]
		if sameFiles(old, e) {
			if old.Verdict == e.Verdict && old.Weights == e.Weights && !old.Torn && !old.Pruned {
				return ledger, old
			}
			e.Fence, e.Regressed = old.Fence, old.Regressed
		}
		e.Pinned = old.Pinned
		next = slices.Delete(next, i, i+1)
	}
	next = append(next, e)
	for len(next) > MaxEntries {
		i := findForgettable(next)
		next = slices.Delete(next, i, i+1)
	}
	return next, e
}

// findForgettable returns the position of the entry that a full ledger forgets. In its older half it spares the records of files that
// are set aside, which nothing else lists.
func findForgettable(ledger []*apiv1.Checkpoint) int {
	newest, sound := Newest(ledger), newestSound(ledger)
	mayForget := func(c *apiv1.Checkpoint) bool {
		return !c.Pinned && !checkpoint.AwaitsEvaluation(c) && c != newest && c != sound
	}
	isPlain := func(c *apiv1.Checkpoint) bool {
		return mayForget(c) && c.AsidePath == "" && len(c.EarlierSaves) == 0 && c.KeptCopy == nil
	}
	if i := slices.IndexFunc(ledger[:MaxEntries/2], isPlain); i >= 0 {
		return i
	}
	return slices.IndexFunc(ledger, mayForget)
}

// sameFiles reports whether two entries speak of the same contents.
func sameFiles(a, b *apiv1.Checkpoint) bool {
	return a.Path == b.Path && a.Step == b.Step && a.ManifestHash == b.ManifestHash && a.ManifestHash != ""
}

// Change returns a ledger with one entry changed, in its place.
func Change(ledger []*apiv1.Checkpoint, at int, change func(*apiv1.Checkpoint)) []*apiv1.Checkpoint {
	next := slices.Clone(ledger)
	next[at] = state.CopyCheckpoint(ledger[at])
	change(next[at])
	return next
}

// Newest returns the complete checkpoint that is resumed from first, or nil. It is neither forgotten nor pruned while its job can go on.
func Newest(ledger []*apiv1.Checkpoint) *apiv1.Checkpoint {
	if best := checkpoint.Candidates(ledger, nil); len(best) > 0 {
		return best[0]
	}
	return nil
}

// newestSound returns the best candidate that is known to be sound, or nil. It is not forgotten either (G9).
func newestSound(ledger []*apiv1.Checkpoint) *apiv1.Checkpoint {
	if !slices.ContainsFunc(ledger, checkpoint.IsSound) { // That spares ordering the ledger.
		return nil
	}
	candidates := checkpoint.Candidates(ledger, nil)
	if i := slices.IndexFunc(candidates, checkpoint.IsSound); i >= 0 {
		return candidates[i]
	}
	return nil
}

// Overwritten reports whether a ledger has a later complete save of an attempt at the path of e: later by the files' own times where both
// entries have them, else by the step.
func Overwritten(ledger []*apiv1.Checkpoint, attempt uint32, e *apiv1.Checkpoint) bool {
	i := Find(ledger, e.Path)
	if i < 0 {
		return false
	}
	c := ledger[i]
	if c.Fence.Attempt != attempt || c.Verdict != complete || c.Torn || c.Pruned {
		return false
	}
	if c.ModifyTime != nil && e.ModifyTime != nil {
		return c.ModifyTime.AsTime().After(e.ModifyTime.AsTime())
	}
	return c.Step > e.Step
}
