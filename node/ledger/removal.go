package ledger

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/checkpoint/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file removes checkpoints beside the scans, because that can take many minutes.

// reviewer is a Files that can tell what retention would keep.
type reviewer interface {
	review(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) (map[string]string, error)
}

func (Disk) review(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) (map[string]string, error) {
	return store.Review(ctx, r, entries)
}

// removal is one attempt to remove some entries. If the policy only warns, it is a review.
type removal struct {
	attempt Attempt
	entries []*apiv1.Checkpoint
	// done is closed when the rest is set. reasons has, by path, why entries are kept.
	done    chan struct{}
	reasons map[string]string
	err     error
}

// startRemoval shares nothing with the book that a scan changes.
func (b *book) startRemoval(ctx context.Context, a Attempt, entries []*apiv1.Checkpoint) *removal {
	r, err := b.request(a)
	r.Keep, r.Writing, r.Settled = max(a.options().GetKeep(), 1), true, b.listComplete()
	r.Memory, r.Recorded = b.memory.Clone(), maps.Clone(r.Recorded)
	started := &removal{attempt: a, entries: entries, done: make(chan struct{}), err: err}
	b.k.wg.Go(func() {
		if started.err == nil {
			started.reasons, started.err = started.run(ctx, b.k.cfg.Files, r)
		}
		close(started.done)
		b.news.Notify()
	})
	return started
}

func (m *removal) run(ctx context.Context, files Files, r store.Request) (map[string]string, error) {
	if !policy.Acts(m.attempt.spec(), policy.OldSave) {
		if files, canReview := files.(reviewer); canReview {
			return files.review(ctx, r, m.entries)
		}
		return nil, errors.ErrUnsupported
	}
	err := files.Remove(ctx, r, m.entries)
	if kept, ok := errors.AsType[*store.KeptError](err); ok {
		return kept.Reasons, nil
	}
	return nil, err
}

func (m *removal) isDone() bool {
	select {
	case <-m.done:
		return true
	default:
		return false
	}
}

// covers reports whether a path is among the entries, so that a scan may find it half gone. m may be nil.
func (m *removal) covers(path string) bool {
	return m != nil && slices.ContainsFunc(m.entries, func(c *apiv1.Checkpoint) bool { return c.GetPath() == path })
}

// awaitRemoval drops the removal of an ended context. The final scan tells what is gone.
func (b *book) awaitRemoval() {
	if b.removal != nil {
		<-b.removal.done
		b.removal = nil
	}
}
