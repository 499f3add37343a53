package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/storage"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/resumecheck"
)

// looksBefore reports whether there may be checkpoints that the controllers do not know: the first node of the attempt before may have been
// lost with what it had not told, and older ones were never told.
func (a Attempt) looksBefore() bool {
	return a.hasFoundDirectories() || a.declared() && (a.Order.GetFence().GetAttempt() > 1 || a.options().GetAcceptOlder())
}

// prepare finds out what the attempt can resume from. It does so once for the same candidates, and once more when nobody is left who
// could write over them.
func (b *book) prepare(ctx context.Context) {
	if b.isChecked(b.attempt()) {
		return
	}
	defer b.showChecking()()
	a, failed := b.updateLedger(ctx)
	var check *logv1.ResumeCheck
	if failed == nil && ctx.Err() == nil {
		check, failed = b.verify(ctx, a, atTheirPaths(a.Order.GetResumeCandidates()))
	}
	if failed == nil && ctx.Err() == nil {
		failed = b.setAside(ctx, a, check)
		a.outlastRejectedSaves(ctx)
		b.keepEndangered(ctx, a)
	}
	if ctx.Err() != nil {
		return
	}
	b.k.mu.Lock()
	b.check, b.checked, b.failed, b.asked = check, true, failed, signature(a.Order)
	b.k.mu.Unlock()
	b.k.cfg.Changed()
	b.news.Notify() // A wait for the ledger may have taken the signal of a new order.
}

// showChecking has the controllers told of a check that takes long, so that their prepare timeout waits for it.
func (b *book) showChecking() (stop func()) {
	const quickCheck = 2 * time.Second
	shown := make(chan struct{})
	timer := time.AfterFunc(quickCheck, func() {
		b.isChecking.Store(true)
		b.k.cfg.Changed()
		close(shown)
	})
	return func() {
		if !timer.Stop() {
			<-shown
		}
		b.isChecking.Store(false)
	}
}

// updateLedger brings back the checkpoints that count again, and tells those that nobody has told yet. It returns the order to which
// that has led. After an error, checkpoints may be out of sight.
func (b *book) updateLedger(ctx context.Context) (Attempt, error) {
	for {
		a := b.attempt()
		if err := b.bringBack(ctx, a); err != nil {
			return a, err
		}
		if b.mustCatchUp(a) {
			err := b.catchUp(ctx, a)
			// A scan that has failed may have missed the job's best checkpoint, or a torn one that its program would load.
			_, isOutage := errors.AsType[*storage.Fault](err)
			if isOutage || err != nil && a.declared() && !policy.Observes(a.spec()) {
				b.looked, b.lookedAlone = false, false
				return b.attempt(), asFault(err)
			}
			if err != nil && ctx.Err() == nil {
				b.k.cfg.Log.Warn("cannot check whether a job has checkpoints that are missing from its ledger", "job", a.job(), "err", err)
			}
			b.looked, b.lookedAlone = true, a.Order.GetAlone()
		}
		if now := b.attempt(); signature(now.Order) == signature(a.Order) {
			return now, nil
		}
	}
}

// reportUnused tells the controllers if an attempt has started from nothing beside a complete checkpoint.
func (b *book) reportUnused(ctx context.Context, a Attempt) {
	started := a.Order.GetJob().GetStatus().GetStartTime()
	if a.Order.GetResume() != nil || a.Order.GetLocalResume() != nil || started == nil {
		return
	}
	r, err := a.request()
	if err != nil {
		return
	}
	r.Since, r.Limit, r.Depth = time.Time{}, lookPatience, layout.Urgent
	found, _ := b.k.cfg.Files.Scan(ctx, r) // The regular scans report what cannot be read.
	found = slices.DeleteFunc(found, func(f checkpoint.Found) bool {
		return f.Verdict != complete || f.OtherUser || !f.Last.Before(started.AsTime())
	})
	if len(found) > 0 {
		best := slices.MaxFunc(found, func(x, y checkpoint.Found) int { return cmp.Compare(x.Step, y.Step) })
		b.k.cfg.Report(ctx, &logv1.TaskReport{JobId: a.job(), Fence: a.Order.GetFence(), Event: &logv1.TaskReport_UnusedCheckpointStep{UnusedCheckpointStep: best.Step}})
		b.k.cfg.Changed()
	}
}

// mustCatchUp reports whether a scan is due. A cut-off node saves until it self-fences, so a scan made before that is repeated.
func (b *book) mustCatchUp(a Attempt) bool {
	return a.looksBefore() && (!b.looked || (a.Order.GetAlone() && !b.lookedAlone))
}

// verify finds the first candidate that is as it was entered; nil if there is no candidate.
func (b *book) verify(ctx context.Context, a Attempt, candidates []*apiv1.Checkpoint) (*logv1.ResumeCheck, error) {
	if len(candidates) == 0 {
		return nil, nil
	}
	ctx, stop := a.limitIfFound(ctx)
	defer stop()
	found, err := b.compare(ctx, a, candidates)
	if err == nil && len(found.Torn) > 0 && a.Storage != nil {
		// Torn is final, and a mount may have come back between the comparison and the check of the storage.
		found, err = b.compare(ctx, a, candidates)
	}
	if err != nil && a.hasFoundDirectories() { // The job does not wait for a directory that it may not need.
		return &logv1.ResumeCheck{Path: candidates[0].GetPath(), ManifestHash: candidates[0].GetManifestHash()}, nil
	}
	if err != nil {
		return nil, asFault(err)
	}
	check := &logv1.ResumeCheck{Path: found.Path, ManifestHash: found.Manifest}
	for _, t := range found.Torn {
		b.k.cfg.Log.Warn("a checkpoint changed after it was recorded; not resuming from it", "job", a.job(), "path", t.Path, "why", t.Reason)
		check.Torn, check.Reasons = append(check.Torn, t.Path), append(check.Reasons, t.Reason)
	}
	return check, nil
}

// compare compares the candidates with their files, and fails if an outage may explain a difference.
func (b *book) compare(ctx context.Context, a Attempt, candidates []*apiv1.Checkpoint) (*store.Check, error) {
	r, err := b.request(a)
	if err != nil {
		return nil, err
	}
	limited, cancel := store.WithPatience(ctx, checkPatience)
	defer cancel()
	found, err := b.k.cfg.Files.Verify(limited, r, candidates)
	if err != nil {
		return nil, err
	}
	return found, a.confirmTorn(ctx, found)
}

func (b *book) isChecked(a Attempt) bool {
	b.k.mu.Lock()
	defer b.k.mu.Unlock()
	return b.checked && b.asked == signature(a.Order)
}

// signature tells questions apart: lists of candidates, and whether somebody may write still.
func signature(order *nodev1.DesiredAttempt) string {
	var s strings.Builder
	fmt.Fprint(&s, order.GetAlone())
	for _, c := range order.GetResumeCandidates() {
		fmt.Fprintf(&s, "%s\x00%s\x00", c.GetPath(), c.GetManifestHash())
	}
	return s.String()
}

// catchUp scans, and tells what the controllers must know before the attempt starts.
func (b *book) catchUp(ctx context.Context, a Attempt) error {
	ctx, stop := a.limitIfFound(ctx)
	defer stop()
	limited, cancel := store.WithPatience(ctx, checkPatience)
	defer cancel()
	found, err := b.scan(limited, a, false)
	if err != nil {
		return err
	}
	ledger := b.attempt().Order.GetLedger().GetCheckpoints()
	found = slices.DeleteFunc(found, func(c *apiv1.Checkpoint) bool { return resumecheck.IsStandIn(c, ledger) })
	needsBadSaves := a.checksSaves() || a.hasFoundDirectories() && a.Order.GetLedger() != nil
	if err := b.tellBetter(ctx, a, found); err != nil || !needsBadSaves {
		return err
	}
	return b.tellUnrecorded(ctx, found)
}

// tellBetter tells the checkpoints that are better than what the controllers offer, and waits a while until they offer them.
func (b *book) tellBetter(ctx context.Context, a Attempt, found []*apiv1.Checkpoint) error {
	now := time.Now()
	var better, parts []*apiv1.Checkpoint
	untoldSteps := map[uint64]bool{}
	for _, c := range found {
		untoldSteps[c.GetStep()] = untoldSteps[c.GetStep()] || (c.GetStep() > 0 && untold(c, a, found))
	}
	for _, c := range found {
		b.before[c.GetPath()] = sight{c.GetManifestHash(), now}
		if c.GetVerdict() == 0 || b.known[c.GetPath()].GetManifestHash() == c.GetManifestHash() {
			continue // nothing is known of it, or an earlier life of the agent told it
		}
		switch {
		case untold(c, a, found):
			better = append(better, c)
		case c.GetVerdict() == unknown && untoldSteps[c.GetStep()]:
			parts = append(parts, c) // without it, its step would seem to lack a part
		case c.GetVerdict() == unknown && len(a.Order.GetResumeCandidates()) == 0:
			parts = append(parts, c) // its reason tells the user why the job starts over
		default:
			b.know(c)
		}
	}
	better, _ = splitNewest(better)
	if err := b.tell(ctx, a, slices.Concat(parts[max(0, len(parts)-maxTold):], better)); err != nil || len(better) == 0 {
		return err
	}
	best, described := better[len(better)-1], a.options().GetLayout()
	if described != nil && checkpoint.LacksCommit(best, a.Order.GetResumeCandidates(), described) { // They will not offer it.
		return nil
	}
	return b.settle(ctx, best)
}

// untold reports whether a checkpoint can be resumed from and the controllers do not know it as it is: it is not behind what they offer, or
// was written over one of those. (What is behind was told by an earlier attempt, or does not matter.)
func untold(c *apiv1.Checkpoint, a Attempt, found []*apiv1.Checkpoint) bool {
	if c.GetVerdict() != complete && (c.GetVerdict() != unknown || !a.options().GetAcceptUnknown()) {
		return false
	}
	if slices.Contains(a.Order.GetSkippedHashes(), c.GetManifestHash()) { // They would never offer it.
		return false
	}
	highest := uint64(0)
	for _, o := range a.Order.GetResumeCandidates() {
		if o.GetPath() == c.GetPath() {
			return o.GetManifestHash() != c.GetManifestHash()
		}
		if c.GetWeightsOnly() || !o.GetWeightsOnly() { // weights never outrank a full training state
			highest = max(highest, o.GetStep())
		}
	}
	return c.GetStep() >= highest || isSavedAfterOffer(c, a, found)
}

// isSavedAfterOffer reports whether a checkpoint's files are newer than those of the best candidate. Its lower step may then mislead, which
// controllers consider.
func isSavedAfterOffer(c *apiv1.Checkpoint, a Attempt, found []*apiv1.Checkpoint) bool {
	offered := a.Order.GetResumeCandidates()
	if len(offered) == 0 || !a.Order.GetRetention().GetReportWeightsOnly() {
		return false
	}
	best := offered[0]
	isOutranked := c.GetWeightsOnly() && !best.GetWeightsOnly()
	isSavedAfter := func(other *apiv1.Checkpoint) bool {
		return c.GetModifyTime().AsTime().After(other.GetModifyTime().AsTime())
	}
	if isOutranked || best.GetModifyTime() == nil || !isSavedAfter(best) {
		return false
	}
	// A step of the file system's clock since the candidate was entered shifts all times of this scan.
	scanned := slices.IndexFunc(found, func(f *apiv1.Checkpoint) bool { return f.GetPath() == best.GetPath() })
	return scanned < 0 || isSavedAfter(found[scanned])
}

// splitNewest returns the checkpoints that are among the maxTold newest by step or by time, lowest step first, and the others.
func splitNewest(found []*apiv1.Checkpoint) (newest, older []*apiv1.Checkpoint) {
	slices.SortStableFunc(found, byStep)
	over := len(found) - maxTold
	if over <= 0 {
		return found, nil
	}
	byTime := slices.SortedStableFunc(slices.Values(found), func(x, y *apiv1.Checkpoint) int {
		return x.GetModifyTime().AsTime().Compare(y.GetModifyTime().AsTime())
	})
	for i, c := range found {
		if i >= over || slices.Contains(byTime[over:], c) {
			newest = append(newest, c)
		} else {
			older = append(older, c)
		}
	}
	return newest, older
}

// settle waits until the controllers offer a checkpoint that was just told. Some never are: then what they offer is good enough.
func (b *book) settle(ctx context.Context, best *apiv1.Checkpoint) error {
	b.k.cfg.Changed() // The report must not wait for the end of a long poll.
	timeout := time.After(settleTimeout)
	for {
		order := b.attempt().Order
		isOffered := slices.ContainsFunc(order.GetResumeCandidates(), func(o *apiv1.Checkpoint) bool {
			return o.GetPath() == best.GetPath() && o.GetManifestHash() == best.GetManifestHash()
		})
		if isOffered || slices.Contains(order.GetSkippedHashes(), best.GetManifestHash()) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			if !b.hasUnsentReports() {
				return nil
			}
			timeout = time.After(settleTimeout) // Controllers that are busy with thousands of nodes have not refused it.
		case <-b.news:
		}
	}
}

func byStep(x, y *apiv1.Checkpoint) int {
	return cmp.Or(cmp.Compare(x.GetStep(), y.GetStep()), x.GetModifyTime().AsTime().Compare(y.GetModifyTime().AsTime()), cmp.Compare(x.GetPath(), y.GetPath()))
}
