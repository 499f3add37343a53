package ledger

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file spares a scan the work that was done before, also on another node.

// request is that of an attempt, with what is known of its checkpoints.
func (b *book) request(a Attempt) (store.Request, error) {
	for _, c := range a.listEntries() {
		// A commit is the program's word, and says nothing about the files.
		if _, isKnown := b.recorded[c.GetPath()]; !isKnown && c.GetVerdict() == complete && !checkpoint.IsCommitted(c) && !c.GetTorn() {
			b.recorded[c.GetPath()] = layout.Recorded{
				Manifest: c.GetManifestHash(), WeightsOnly: c.GetWeightsOnly(), Saved: c.GetModifyTime().AsTime(),
			}
		}
	}
	r, err := a.request()
	r.Depth, r.Recorded, r.Rejected = layout.Gradual, b.recorded, a.Order.GetSkippedHashes()
	return r, err
}

// noteVerdicts takes in a scan, so that a sample or a check of the same files does not judge them anew.
func (b *book) noteVerdicts(a Attempt, found []checkpoint.Found) {
	isThere := map[string]bool{}
	var postponed []checkpoint.Found
	b.torn = nil
	for _, f := range found {
		isThere[f.Path] = true
		switch {
		case f.IsPostponed:
			postponed = append(postponed, f)
		case f.Verdict == complete:
			b.recorded[f.Path] = layout.Recorded{Manifest: f.Manifest, WeightsOnly: f.WeightsOnly, Saved: f.Last}
		case f.Verdict == partial && !f.IsRemembered && !a.Started && a.Order.GetAlone():
			b.torn = append(b.torn, f)
		}
	}
	if len(found) > 0 {
		maps.DeleteFunc(b.recorded, func(path string, _ layout.Recorded) bool { return !isThere[path] })
	}
	b.passOverBehind(a, postponed)
}

// passOverBehind marks the postponed checkpoints that are no news when a later scan gets to them. The ledger has them or
// has forgotten them, or they are so many that they would push newer ones out of it.
func (b *book) passOverBehind(a Attempt, postponed []checkpoint.Found) {
	const fullLedger = 128
	entries, ledger := a.listEntries(), a.Order.GetLedger()
	// The ledger comes only once the earlier attempts are cleaned up, and never from older controllers.
	mayHaveForgotten := len(ledger.GetCheckpoints()) >= fullLedger || ledger == nil && a.Order.GetAlone() && len(entries) > 0
	slices.SortStableFunc(postponed, func(x, y checkpoint.Found) int { return cmp.Compare(y.Step, x.Step) })
	for i, f := range postponed {
		isEntered := slices.ContainsFunc(entries, func(c *apiv1.Checkpoint) bool { return c.GetPath() == f.Path })
		isForgotten := mayHaveForgotten && !slices.ContainsFunc(entries, func(c *apiv1.Checkpoint) bool { return c.GetStep() <= f.Step })
		if b.known[f.Path] == nil && (isEntered || isForgotten || i >= maxTold) {
			b.known[f.Path] = &nodev1.KnownCheckpoint{Path: f.Path, Verdict: unknown}
		}
	}
}

// listEntries returns what the order has of the ledger. That is nothing once the attempt runs.
func (a Attempt) listEntries() []*apiv1.Checkpoint {
	return slices.Concat(a.Order.GetResumeCandidates(), a.Order.GetLedger().GetCheckpoints())
}

// isBehind recognises the marks of passOverBehind. known may be nil.
func isBehind(known *nodev1.KnownCheckpoint) bool {
	return known.GetVerdict() == unknown && known.GetManifestHash() == ""
}

// started returns when the attempt started.
func (b *book) started() time.Time {
	return b.attempt().Order.GetJob().GetStatus().GetStartTime().AsTime()
}
