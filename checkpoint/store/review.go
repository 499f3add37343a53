package store

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// KeptError is what Remove returns if retention must keep some of the entries. The others were removed.
type KeptError struct {
	// Reasons says why each is kept, by path.
	Reasons map[string]string
}

func (e *KeptError) Error() string {
	first := slices.Min(slices.Collect(maps.Keys(e.Reasons)))
	return fmt.Sprintf("%s is not removed: %s", first, e.Reasons[first])
}

// Review applies the retention rules to the files as they are now, and returns why entries of a ledger must be kept, by path. The ledger may
// be stale, or the controllers' rules older than these, and it does not know what links and pointer files name. An entry whose files are gone
// is among them. An error means that nothing may be removed.
func Review(ctx context.Context, r Request, entries []*apiv1.Checkpoint) (map[string]string, error) {
	if len(entries) == 0 {
		return nil, nil
	}
	present, err := r.present(ctx, entries)
	if err != nil {
		return nil, err
	}
	o := order{Verb: verbPointers, Declared: r.declared(), Known: r.known(), Subjects: subjectsOf(present, entries, r.Keep)}
	o.Path = o.Subjects[0].Path
	a, err := r.run(ctx, o, lookLimit)
	if err != nil {
		return nil, err
	}
	return reasonsToKeep(present, entries, a.Held, r.Keep), nil
}

// present returns the checkpoints that are there now, in the order in which they were saved.
func (r *Request) present(ctx context.Context, entries []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	found, err := Scan(ctx, *r)
	if err != nil {
		return nil, err
	}
	byPath := map[string]*apiv1.Checkpoint{}
	// Where the training code says what is complete, a scan cannot: it must be enough that nothing is torn.
	commits := slices.ContainsFunc(entries, isDeclaredFormat)
	for _, f := range found {
		c := f.Entry()
		if commits && !f.Unread && f.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN {
			c.Verdict = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
		}
		if f.OtherUser {
			c.Origin = apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_FOREIGN
		}
		byPath[c.GetPath()] = c
	}
	for _, e := range entries {
		scanned := byPath[e.GetPath()]
		if scanned != nil && !isDeclaredFormat(e) {
			scanned.Pinned = e.GetPinned()
			continue
		}
		check, err := Verify(ctx, *r, []*apiv1.Checkpoint{e})
		if err != nil {
			return nil, err
		}
		if check.Path != "" {
			byPath[e.GetPath()] = &apiv1.Checkpoint{
				Path: e.GetPath(), Step: e.GetStep(), Verdict: e.GetVerdict(), ManifestHash: e.GetManifestHash(), Bytes: e.GetBytes(),
				ModifyTime: e.GetModifyTime(), WeightsOnly: e.GetWeightsOnly(), Pinned: e.GetPinned(), Format: e.GetFormat(),
			}
		}
	}
	return slices.SortedFunc(maps.Values(byPath), bySaveTime), nil
}

func isDeclaredFormat(c *apiv1.Checkpoint) bool {
	return c.GetFormat() == apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
}

func bySaveTime(a, b *apiv1.Checkpoint) int {
	return cmp.Or(a.GetModifyTime().AsTime().Compare(b.GetModifyTime().AsTime()), cmp.Compare(a.GetStep(), b.GetStep()), cmp.Compare(a.GetPath(), b.GetPath()))
}

// subjectsOf lists the checkpoints for the search for pointers. What a checkpoint says about the best model counts if that checkpoint stays.
func subjectsOf(present, entries []*apiv1.Checkpoint, keep uint32) []subject {
	if len(present) == 0 {
		present = entries
	}
	roots, series := checkpoint.StepRoot(present), checkpoint.Series(present)
	subjects := make([]subject, len(present))
	for i, d := range checkpoint.Plan(present, checkpoint.Policy{Keep: keep}) {
		subjects[i] = subject{
			Path: present[i].GetPath(), Root: roots[i], Step: present[i].GetStep(), Stays: !d.GetRemove(), Series: series[i],
			Complete: present[i].GetVerdict() == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE,
		}
	}
	return subjects
}

func reasonsToKeep(present, entries []*apiv1.Checkpoint, held map[string]string, keep uint32) map[string]string {
	decisions := map[string]*apiv1.RetentionDecision{}
	for _, d := range checkpoint.Plan(present, checkpoint.Policy{Keep: keep, Hold: held}) {
		decisions[d.GetCheckpoint().GetPath()] = d
	}
	reasons := map[string]string{}
	for _, e := range entries {
		d := decisions[e.GetPath()]
		switch {
		case d == nil:
			reasons[e.GetPath()] = "it no longer exists, or differs from what was recorded"
		case d.GetCheckpoint().GetManifestHash() != e.GetManifestHash():
			reasons[e.GetPath()] = "its files changed after it was recorded"
		case !d.GetRemove():
			reasons[e.GetPath()] = cmp.Or(held[e.GetPath()], d.GetMessage())
		}
	}
	return reasons
}

// removeReviewed is Remove for retention.
func removeReviewed(ctx context.Context, r Request, entries []*apiv1.Checkpoint) error {
	reasons, err := Review(ctx, r, entries)
	if err != nil {
		return err
	}
	r.Keep = 0
	rest := slices.DeleteFunc(slices.Clone(entries), func(e *apiv1.Checkpoint) bool { return reasons[e.GetPath()] != "" })
	if err := Remove(ctx, r, rest); err != nil {
		return err
	}
	if len(reasons) > 0 {
		return &KeptError{Reasons: reasons}
	}
	return nil
}
