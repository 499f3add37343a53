package ledger

import (
	"context"
	"slices"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/storage"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file keeps a copy of the save from which an attempt should resume, for as long as a program that starts over could destroy it.

// A restart waits for a copy for copyLimitBefore. If that was too short, the copy may be made again while the program runs.
const copyLimitBefore, copyLimitLater = 12 * time.Second, 10 * time.Minute

// copies is what the node has done since the order was made, which lags behind.
type copies struct {
	// made has the entries whose copies this attempt has made, and discarded the paths of those that it has removed.
	made      []*apiv1.Checkpoint
	discarded []string
	// tried is the last save that was to be copied.
	tried copyTry
}

type copyTry struct {
	manifest  string
	isStarted bool
}

// keepEndangered copies the save that the controllers name, if any. A job never waits for a copy that fails.
func (b *book) keepEndangered(ctx context.Context, a Attempt) {
	save := a.Order.GetEndangered()
	try := copyTry{save.GetManifestHash(), a.Started}
	if save == nil || b.copies.tried == try {
		return
	}
	b.copies.tried = try
	limit := copyLimitBefore
	if a.Started {
		limit = copyLimitLater
	}
	kept := &apiv1.EarlierSave{Step: save.Step, Bytes: save.Bytes, ModifyTime: save.ModifyTime, Attempt: save.GetFence().GetAttempt()}
	r, err := a.request()
	if err == nil {
		r.Directories = []string{a.directoryOf(save.Path)}
		kept.AsidePath, err = store.Keep(ctx, r, save, limit)
	}
	switch entry := (&apiv1.Checkpoint{JobId: a.job(), Path: save.Path, KeptCopy: kept}); {
	case kept.AsidePath != "":
		kept.Message = "Muster has copied it, in case the program starts over"
		b.discard(ctx, a, save) // The entry has room for one copy, and this is the better one.
		b.copies.made = append(b.copies.made, entry)
		b.tellCopy(ctx, a, entry)
	case err != nil && ctx.Err() == nil:
		b.k.cfg.Log.Warn("cannot copy a checkpoint that its job may overwrite", "job", a.job(), "path", save.Path, "err", err)
		if kept.Message = storage.Printable("it could not be copied: " + err.Error()); a.Started {
			b.tellCopy(ctx, a, entry)
		}
	}
}

// discardSpentCopies goes by the last scan. With isOver, no task of the attempt is left.
func (b *book) discardSpentCopies(ctx context.Context, a Attempt, isOver bool) {
	for _, c := range slices.Concat(b.copies.made, a.Order.GetCopied()) {
		resume := a.Order.GetResume()
		wasLoaded := a.Order.GetHasResumed() && resume.GetPath() == c.Path && resume.GetStep() == c.KeptCopy.GetStep()
		isSpent := wasLoaded || slices.ContainsFunc(b.found, func(save *apiv1.Checkpoint) bool { return makesNeedless(save, c, isOver) })
		if isSpent && b.discard(ctx, a, c) {
			b.tellCopy(ctx, a, &apiv1.Checkpoint{Path: c.Path})
		}
	}
}

// makesNeedless reports whether a save is as good as an entry's copy, and out of danger: it is the original after the attempt's
// end, or the program has got as far since.
func makesNeedless(save, c *apiv1.Checkpoint, isOver bool) bool {
	kept := c.GetKeptCopy()
	if save.Verdict != complete || save.Weights == diverged || save.WeightsOnly && save.Path != c.Path {
		return false
	}
	// Scans differ a little in how they read a file server's clock.
	age := save.ModifyTime.AsTime().Sub(kept.GetModifyTime().AsTime())
	if isOriginal := save.Path == c.Path && save.Step == kept.GetStep() && age.Abs() < manifestResolution/2; isOriginal {
		return isOver
	}
	series := checkpoint.Series([]*apiv1.Checkpoint{save, {Path: c.Path, Step: kept.GetStep(), Format: save.Format}})
	return age > 0 && kept.GetStep() > 0 && save.Step >= kept.GetStep() && (save.Path == c.Path || series[0] == series[1])
}

// discard removes an entry's copy, and reports whether there was one.
func (b *book) discard(ctx context.Context, a Attempt, c *apiv1.Checkpoint) bool {
	hidden := c.GetKeptCopy().GetAsidePath()
	if hidden == "" || slices.Contains(b.copies.discarded, hidden) {
		return false
	}
	r, err := a.request()
	if err == nil {
		err = store.Discard(ctx, r, c)
	}
	if err != nil {
		b.k.cfg.Log.Warn("cannot remove the copy of a checkpoint", "job", a.job(), "path", hidden, "err", err)
		return false
	}
	b.copies.discarded = append(b.copies.discarded, hidden)
	return true
}

func (b *book) tellCopy(ctx context.Context, a Attempt, c *apiv1.Checkpoint) {
	seen := &logv1.TaskReport_CheckpointSeen{CheckpointSeen: &logv1.CheckpointSeen{Copied: true, Checkpoint: c}}
	b.k.cfg.Report(ctx, &logv1.TaskReport{JobId: a.job(), Fence: a.Order.GetFence(), Event: seen})
	b.k.cfg.Changed()
}
