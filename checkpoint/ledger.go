package checkpoint

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	unknown  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN

	described = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED
)

// usable tells whether the entry's files are there as they were entered and can be loaded, as far as the ledger knows.
func usable(c *apiv1.Checkpoint) bool {
	return !c.GetTorn() && !c.GetPruned() && !c.GetSkipped() && !c.GetAbandoned()
}

// newestFirst orders the entries that may be resumed from: full training states before weights alone, then by step, then by the time at which
// they were entered, then by their place in the ledger, which is oldest first. reconcileWithTimes corrects misleading steps.
// Below feature level 8 no entry is excluded or weights only.
func newestFirst(ledger []*apiv1.Checkpoint, verdict apiv1.CheckpointVerdict) []*apiv1.Checkpoint {
	var chosen []*apiv1.Checkpoint
	for _, c := range slices.Backward(ledger) {
		if c.GetVerdict() == verdict && usable(c) && !c.GetExcluded() {
			chosen = append(chosen, c)
		}
	}
	slices.SortStableFunc(chosen, func(a, b *apiv1.Checkpoint) int {
		return cmp.Or(compareContents(b, a), cmp.Compare(b.GetStep(), a.GetStep()), compareTimes(b, a))
	})
	return reconcileWithTimes(chosen)
}

// compareContents ranks a full training state above weights alone.
func compareContents(a, b *apiv1.Checkpoint) int {
	switch {
	case a.GetWeightsOnly() == b.GetWeightsOnly():
		return 0
	case a.GetWeightsOnly():
		return -1
	}
	return 1
}

func compareTimes(a, b *apiv1.Checkpoint) int {
	s, t := a.GetCommitTime(), b.GetCommitTime()
	return cmp.Or(cmp.Compare(s.GetSeconds(), t.GetSeconds()), cmp.Compare(s.GetNanos(), t.GetNanos()))
}

// Candidates returns the entries that an attempt may resume from, best first: complete ones by step, those of equal step by age, the
// newest first, and weights alone after all full training states. From feature level 8 the last save comes first; see order.go.
// Torn, pruned, skipped, abandoned and excluded ones are no candidates.
// If the job accepts those of which nobody can tell whether they are complete,
// they follow after all complete ones. The ledger is the job's, oldest entry first; o may be nil.
func Candidates(ledger []*apiv1.Checkpoint, o *apiv1.CheckpointOptions) []*apiv1.Checkpoint {
	best := newestFirst(ledger, complete)
	if o.GetAcceptUnknown() {
		best = append(best, newestFirst(ledger, unknown)...)
	}
	return best
}

// Advanced tells whether the attempt entered a complete checkpoint that is further than those of all attempts before it: training got further
// than ever. Torn and pruned entries don't count, neither for it nor against it: what nobody can resume from is no progress, and who
// removed checkpoints to train on from an older one is not held for being behind them. Nor do excluded ones count, nor weights beside a
// full training state.
//
// Where no entry has a step, as with a single file that is written again and again under one name, any complete entry of the attempt
// counts.
func Advanced(ledger []*apiv1.Checkpoint, attempt uint32) bool {
	var own, before *apiv1.Checkpoint // the best of each
	numbered, ownLeads := false, false
	candidates := newestFirst(ledger, complete)
	for _, c := range candidates {
		if compareContents(c, candidates[0]) < 0 {
			break
		}
		numbered = numbered || c.GetStep() > 0
		switch n := c.GetFence().GetAttempt(); {
		case n == attempt && own == nil:
			own, ownLeads = c, before == nil
		case n < attempt && before == nil:
			before = c
		}
	}
	if own == nil || before == nil || !numbered {
		return own != nil
	}
	return ownLeads && (own.GetStep() != before.GetStep() || isFurtherAtSameStep(own, before))
}

// Point returns what an attempt that begins from the entry remembers of it.
func Point(c *apiv1.Checkpoint) *apiv1.ResumePoint {
	return &apiv1.ResumePoint{
		Path: c.GetPath(), Step: c.GetStep(), ManifestHash: c.GetManifestHash(), Attempt: c.GetFence().GetAttempt(), SaveTime: saveTime(c),
		Found: c.GetFoundDirectory() != "",
	}
}

// saveTime returns when the checkpoint was there: the newest change of its files by the file system's clock, but never after it was
// entered. Nil if neither is known.
func saveTime(c *apiv1.Checkpoint) *timestamppb.Timestamp {
	changed, entered := c.GetModifyTime(), c.GetCommitTime()
	if changed == nil || entered != nil && entered.AsTime().Before(changed.AsTime()) {
		return entered
	}
	return changed
}
