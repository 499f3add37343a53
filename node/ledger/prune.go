package ledger

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// prune removes the checkpoints that the controllers name, unless the files show a reason to keep them. What was kept is looked at again when
// the directory's checkpoints have changed. Where the policy only warns, it reports the first that it would remove.
func (b *book) prune(ctx context.Context, a Attempt) {
	if b.removal != nil && b.removal.isDone() {
		done := b.removal
		b.removal = nil
		b.tellRemoval(ctx, done)
	}
	if ctx.Err() != nil || !b.looked || b.removal != nil {
		return // what is there now is not known yet
	}
	acts := policy.Acts(a.spec(), policy.OldSave)
	if !policy.Watches(a.spec(), policy.OldSave) || !acts && b.toldFindings[a.keyOf(policy.OldSave)] {
		return
	}
	if old := b.removable(a); slices.ContainsFunc(old, func(c *apiv1.Checkpoint) bool { return !b.kept[c.GetPath()] }) {
		b.removal = b.startRemoval(ctx, a, old)
	}
}

func (b *book) tellRemoval(ctx context.Context, done *removal) {
	a := done.attempt
	if done.err != nil {
		if ctx.Err() == nil {
			b.k.cfg.Log.Warn("old checkpoints could not be removed; retrying after the next scan", "job", a.job(), "err", done.err)
		}
		b.looked = false
		return
	}
	before := b.kept
	b.kept = map[string]bool{}
	var gone []*apiv1.Checkpoint
	for _, c := range done.entries {
		if why := done.reasons[c.GetPath()]; why != "" {
			if _, isLogged := before[c.GetPath()]; !isLogged {
				b.k.cfg.Log.Info("an old checkpoint is kept", "job", a.job(), "path", c.GetPath(), "why", why)
			}
			b.kept[c.GetPath()] = true
			continue
		}
		evidence := fmt.Sprintf("the save of step %d is older than the %d that the job keeps", c.GetStep(), max(a.options().GetKeep(), 1))
		b.tellFinding(ctx, a, &apiv1.Finding{Kind: policy.OldSave, Message: evidence})
		if !policy.Acts(a.spec(), policy.OldSave) {
			continue
		}
		b.k.cfg.Log.Info("an old checkpoint was removed", "job", a.job(), "path", c.GetPath(), "step", c.GetStep())
		delete(b.before, c.GetPath())
		gone = append(gone, &apiv1.Checkpoint{Path: c.GetPath(), Step: c.GetStep(), ManifestHash: c.GetManifestHash(), Pruned: true, Reason: "retention removed it"})
	}
	_ = b.tell(ctx, a, gone) // it fails only when ctx has ended; the next look reports what is gone
}

// reconsiderKept makes the next prune look at the files again.
func (b *book) reconsiderKept() {
	for p := range b.kept {
		b.kept[p] = false
	}
}

// removable returns what the controllers name, as far as it is still what they mean.
func (b *book) removable(a Attempt) []*apiv1.Checkpoint {
	named := a.Order.GetRetention().GetPrunable()
	return slices.DeleteFunc(slices.Clone(named), func(c *apiv1.Checkpoint) bool {
		seen, isThere := b.before[c.GetPath()]
		return !isThere || seen.hash != c.GetManifestHash() || !below(c.GetPath(), a.Directories)
	})
}

// below reports whether a path is inside one of the directories.
func below(p string, directories []string) bool {
	return path.Clean(p) == p && slices.ContainsFunc(directories, func(dir string) bool {
		return strings.HasPrefix(p, strings.TrimSuffix(path.Clean(dir), "/")+"/")
	})
}
