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
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// mover is a Files that can also set checkpoints aside.
type mover interface {
	arrange(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint, rules store.Rules) ([]*apiv1.Checkpoint, []*apiv1.Finding, error)
	bringBack(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error)
}

func (Disk) arrange(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint, rules store.Rules) (
	[]*apiv1.Checkpoint, []*apiv1.Finding, error) {
	return store.Arrange(ctx, r, ledger, rules)
}

func (Disk) bringBack(ctx context.Context, r store.Request, ledger []*apiv1.Checkpoint) ([]*apiv1.Checkpoint, error) {
	return store.BringBack(ctx, r, ledger)
}

// checksSaves reports whether it is time to look for saves and pointers that would mislead the program. Controllers send the ledger only
// when every earlier attempt is cleaned up.
func (a Attempt) checksSaves() bool {
	isWanted := policy.Watches(a.spec(), policy.BadSave) || policy.Watches(a.spec(), policy.StalePointer)
	return a.declared() && a.Order.GetLedger() != nil && isWanted
}

func (a Attempt) rules() store.Rules {
	rules := store.Rules{BadSave: policy.ResponseTo(a.spec(), policy.BadSave), StalePointer: policy.ResponseTo(a.spec(), policy.StalePointer)}
	rules.FromJob, rules.IsJudged = a.options().GetFromJobId(), policy.IsJudged(a.spec())
	if a.Order.GetRestartClass() == apiv1.FailureClass_FAILURE_CLASS_USER_CODE {
		rules.FailedAttempt = a.Order.GetFence().GetAttempt() - 1
	}
	if submitted := a.Order.GetJob().GetStatus().GetSubmitTime(); submitted != nil {
		rules.Submitted = submitted.AsTime()
	}
	return rules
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
		isCommitInPlace := checkpoint.IsCommitted(recorded) && recorded.GetAsidePath() == ""
		return recorded.GetManifestHash() != c.GetManifestHash() && !isCommitInPlace
	case len(offered) == 0:
		return true
	}
	// A full ledger has forgotten its oldest entries, which must not push out newer ones.
	return c.GetStep() >= offered[0].GetStep() || !c.GetModifyTime().AsTime().Before(offered[0].GetModifyTime().AsTime())
}

// setAside hides what the program must not load, including what the check has just found torn. Where the policy only
// warns, it reports that instead.
func (b *book) setAside(ctx context.Context, a Attempt, check *logv1.ResumeCheck) error {
	if !a.checksSaves() {
		return nil
	}
	ledger := proto.CloneOf(a.Order.GetLedger()).GetCheckpoints()
	for _, c := range ledger {
		c.Torn = c.Torn || slices.Contains(check.GetTorn(), c.Path)
	}
	err := b.move(ctx, a, func(files mover, r store.Request) ([]*apiv1.Checkpoint, error) {
		r.Torn, b.torn = b.torn, nil // A further try may come much later.
		moved, findings, err := files.arrange(ctx, r, ledger, a.rules())
		for _, finding := range findings {
			b.tellFinding(ctx, a, finding)
		}
		return moved, err
	})
	onlyWarns := !policy.Acts(a.spec(), policy.BadSave) && !policy.Acts(a.spec(), policy.StalePointer)
	if err != nil && onlyWarns { // The job must not wait for a warning.
		b.k.cfg.Log.Warn("cannot check a job's saves and pointers", "job", a.job(), "err", err)
		return nil
	}
	return err
}

// bringBack returns the saves that count again to their paths. No policy turns that off, because the job would lose them.
func (b *book) bringBack(ctx context.Context, a Attempt) error {
	return b.move(ctx, a, func(files mover, r store.Request) ([]*apiv1.Checkpoint, error) {
		return files.bringBack(ctx, r, a.Order.GetLedger().GetCheckpoints())
	})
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
func (b *book) move(ctx context.Context, a Attempt, how func(mover, store.Request) ([]*apiv1.Checkpoint, error)) error {
	files, canMove := b.k.cfg.Files.(mover)
	if !canMove || !a.declared() || len(a.Order.GetLedger().GetCheckpoints()) == 0 {
		return nil
	}
	for _, dir := range a.Directories {
		if err := a.checkStorage(ctx, dir, storage.Reachable); err != nil {
			return asFault(err)
		}
	}
	r, err := b.request(a)
	if err != nil {
		return asFault(err)
	}
	r.Limit = checkPatience
	moved, err := how(files, r)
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
			wasSent = !b.hasUnsentReports()
		}
	}
	return nil
}

// hasUnsentReports reports whether the controllers have yet to acknowledge a report about the job's checkpoints.
func (b *book) hasUnsentReports() bool {
	job := b.attempt().job()
	return slices.ContainsFunc(b.k.cfg.Unsent(), func(r *logv1.TaskReport) bool { return r.GetJobId() == job && r.GetCheckpointSeen() != nil })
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
