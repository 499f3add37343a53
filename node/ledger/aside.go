package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/ops/clustertime"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// mover is a Files that can also set checkpoints aside.
type mover interface {
	setAside(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error)
	bringBack(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error)
}

// moveFunc is one of the methods of mover.
type moveFunc func(mover, context.Context, store.Request, []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error)

func (Disk) setAside(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	return store.SetAside(ctx, r, ledger)
}

func (Disk) bringBack(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	return store.BringBack(ctx, r, ledger)
}

// setsAside reports whether checkpoints may be set aside now. Controllers send the ledger only from feature level 11, and only when
// every earlier attempt is cleaned up.
func (a Attempt) setsAside() bool {
	return a.declared() && a.Order.GetLedger() != nil && !a.options().GetLeaveInPlace()
}

// recorded returns the entry of a path in the order's ledger, or nil.
func (a Attempt) recorded(path string) *apiv1.Checkpoint {
	ledger := a.Order.GetLedger().GetCheckpoints()
	if i := slices.IndexFunc(ledger, func(c *apiv1.Checkpoint) bool { return c.Path == path && !c.Pruned }); i >= 0 {
		return ledger[i]
	}
	return nil
}

// tellUnrecorded reports the saves that a program might pick and that the ledger lacks, such as one that a dead node left torn. Only the
// controllers can tell whose they are, and whether a rollback has abandoned them.
func (b *book) tellUnrecorded(ctx context.Context, found []*apiv1.Checkpoint) error {
	a := b.attempt()
	unrecorded, _ := splitNewest(slices.DeleteFunc(found, func(c *apiv1.Checkpoint) bool { return !a.mustRecord(c) }))
	if err := b.tell(ctx, a, unrecorded); err != nil {
		return err
	}
	return b.awaitLedger(ctx, unrecorded, (*apiv1.Checkpoint).GetManifestHash)
}

func (a Attempt) mustRecord(c *apiv1.Checkpoint) bool {
	recorded, offered := a.recorded(c.GetPath()), a.Order.GetResumeCandidates()
	switch {
	case c.GetVerdict() == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNSPECIFIED:
		return false
	case recorded != nil:
		return recorded.GetManifestHash() != c.GetManifestHash() && !checkpoint.IsCommitted(recorded)
	case len(offered) == 0:
		return true
	}
	// A full ledger has forgotten its oldest entries, which must not push out newer ones.
	return c.GetStep() >= offered[0].GetStep() || !c.GetModifyTime().AsTime().Before(offered[0].GetModifyTime().AsTime())
}

// setAside hides what the program must not load, including what the check has just found torn.
func (b *book) setAside(ctx context.Context, a Attempt, check *logv1.ResumeCheck) error {
	if !a.setsAside() {
		return nil
	}
	ledger := proto.CloneOf(a.Order.GetLedger()).GetCheckpoints()
	for _, c := range ledger {
		c.Torn = c.Torn || slices.Contains(check.GetTorn(), c.Path)
	}
	return b.move(ctx, a, mover.setAside, ledger)
}

// outlastRejectedSaves waits until the second is over in which a checkpoint that the job must not load was saved. A quick
// program could otherwise save that step again with the same manifest, and the new save would be taken for the old one.
func (a Attempt) outlastRejectedSaves(ctx context.Context) {
	var wait time.Duration
	for _, c := range a.Order.GetLedger().GetCheckpoints() {
		if isRejected := c.Skipped || c.Abandoned || c.Torn; isRejected {
			wait = max(wait, manifestResolution-clustertime.Now().Sub(c.GetModifyTime().AsTime()))
		}
	}
	if wait > 0 {
		wake.Sleep(ctx, min(wait, manifestResolution)) // The file server's clock may be ahead.
	}
}

// move has files moved, and returns when the ledger says where they are. Its error is a storage fault, for which the job waits.
func (b *book) move(ctx context.Context, a Attempt, how moveFunc, ledger []*apiv1.Checkpoint) error {
	files, canMove := b.k.cfg.Files.(mover)
	if !canMove || !a.declared() || len(ledger) == 0 {
		return nil
	}
	for _, dir := range a.Directories {
		if err := a.checkStorage(ctx, dir, storage.Reachable); err != nil {
			return asFault(err)
		}
	}
	r, err := a.request()
	if err != nil {
		return asFault(err)
	}
	r.Limit = checkTimeout
	moved, err := how(files, ctx, r, ledger)
	if err = errors.Join(err, b.tellMoved(ctx, a, moved)); err != nil {
		message := fmt.Sprint("the job's checkpoints cannot be set aside or brought back on this node: ", err)
		return &storage.Fault{Report: &apiv1.StorageFault{Message: storage.Printable(message)}}
	}
	return nil
}

func (b *book) tellMoved(ctx context.Context, a Attempt, moved []*apiv1.Checkpoint) error {
	for _, c := range moved {
		b.k.cfg.Log.Info("a checkpoint was arranged for a restart", "job", a.job(), "path", c.Path, "aside", c.AsidePath, "note", c.AsideMessage)
		delete(b.known, c.Path) // Its absence is no removal, and whatever appears there is news.
		delete(b.before, c.Path)
		seen := &logv1.CheckpointSeen{Moved: true, Checkpoint: &apiv1.Checkpoint{
			Path: c.Path, ManifestHash: c.ManifestHash, AsidePath: c.AsidePath, AsideMessage: c.AsideMessage,
			LacksStandIn: c.LacksStandIn,
		}}
		report := &logv1.TaskReport{JobId: a.job(), Fence: a.Order.GetFence(), Event: &logv1.TaskReport_CheckpointSeen{CheckpointSeen: seen}}
		if _, ok := b.k.cfg.Report(ctx, report); !ok {
			return ctx.Err()
		}
	}
	return b.awaitLedger(ctx, moved, (*apiv1.Checkpoint).GetAsidePath)
}

// awaitLedger waits until the order's ledger agrees with reported entries in one field. It gives up only when the controllers have
// had the reports for a while, because then they have refused one.
func (b *book) awaitLedger(ctx context.Context, reported []*apiv1.Checkpoint, field func(*apiv1.Checkpoint) string) error {
	if len(reported) == 0 {
		return nil
	}
	isPending := func(c *apiv1.Checkpoint) bool { return !c.Pruned && field(b.attempt().recorded(c.Path)) != field(c) }
	isUnsent := func(r *logv1.TaskReport) bool {
		return r.GetJobId() == b.attempt().job() && r.GetCheckpointSeen() != nil
	}
	b.k.cfg.Changed() // The reports must not wait for the end of a long poll.
	ticker := time.NewTicker(settleTimeout / 2)
	defer ticker.Stop()
	for wasSent := false; slices.ContainsFunc(reported, isPending); {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-b.news:
		case <-ticker.C:
			if wasSent {
				return nil
			}
			wasSent = !slices.ContainsFunc(b.k.cfg.Unsent(), isUnsent)
		}
	}
	return nil
}

// atTheirPaths returns the candidates without aside_path. An attempt can resume only from files that are back.
func atTheirPaths(candidates []*apiv1.Checkpoint) []*apiv1.Checkpoint {
	plain := make([]*apiv1.Checkpoint, len(candidates))
	for i, c := range candidates {
		plain[i] = proto.CloneOf(c)
		plain[i].AsidePath = ""
	}
	return plain
}
