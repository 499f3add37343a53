package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/archive"
	"github.com/muster-hpc/muster/ops/archive/store"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// followSpacing is the least time between two looks at the state, which may change thousands of times a second.
	followSpacing = 20 * time.Millisecond
	// idleCheck is how soon a damaged or deleted file is replaced while the state does not change.
	idleCheck = time.Second
	// expireEvery is how often old rows are looked for, unless the retention is shorter.
	expireEvery = time.Minute
)

// follower is the part of a keeper that writes to the store. Every controller runs one.
type follower struct {
	*Keeper
	// seedImported is set once the data directory has no seed.
	seedImported bool
	// lastExpiry is when no old rows were left.
	lastExpiry time.Time
	// failedSource is the member from which a fetch failed last. Its answer alone does not end the search for a source.
	failedSource string
}

func (k *Keeper) follow(ctx context.Context) {
	f, failures := &follower{Keeper: k}, warner{log: k.log}
	for {
		changed := k.replica.Changed() // before View, so that no publication is missed
		err := f.step(ctx)
		k.announceProgress(err)
		spacing := followSpacing
		if err != nil {
			failures.warn(ctx, "the history store is not up to date; see docs/operator/history.md", err)
			spacing = retryPause
		}
		if !wake.Sleep(ctx, spacing) || !wake.SleepOrWake(ctx, idleCheck, changed) {
			return
		}
	}
}

func (f *follower) step(ctx context.Context) error {
	view := f.replica.View()
	if view.Archive() == nil {
		return nil
	}
	if err := f.prepareStore(ctx, view); err != nil {
		return err
	}
	// Expiry comes before the writes, because it may free the space that they lack.
	expiryErr := f.expire(ctx, view)
	if err := f.fetchMissing(ctx, view); err != nil {
		return err
	}
	return errors.Join(f.copyOpenBatch(ctx, f.replica.View()), expiryErr)
}

// copyOpenBatch writes the open batch, if it is the next one that the store lacks.
func (f *follower) copyOpenBatch(ctx context.Context, view *fsm.View) error {
	open, mark := view.Archive().GetOpen(), f.store.Mark()
	isNext := view.Archive().GetReleasedBatch() <= mark.CompleteThrough && mark.CompleteThrough < open.GetBatch()
	if !isNext || !isValidFor(mark, view) {
		return nil
	}
	if err := f.checkFreeSpace(); err != nil {
		return err
	}
	return f.store.Append(ctx, contentsOf(view, open))
}

func contentsOf(view *fsm.View, open *logv1.ArchiveBatch) store.Batch {
	batch := store.Batch{Name: open.Batch}
	blobs := blobSet{view: view, byKey: map[blobKey]*logv1.ArchivedBlob{}}
	for _, id := range open.JobIds {
		record := archive.BatchRecord(view, id)
		if record == nil {
			continue
		}
		batch.Jobs = append(batch.Jobs, record)
		blobs.addJob(record)
		if _, expires := archive.EnvironmentExpiry(view, record.Job); expires {
			for i, step := range record.Steps { // No requeue needs these variables, and the record outlasts the environments.
				record.Steps[i] = archive.WithoutVariables(step)
			}
		}
	}
	batch.Blobs = blobs.list
	batch.Audit = func(yield func(*apiv1.AuditRecord) bool) {
		for record := range view.AuditRecords(0) {
			if record.Number > open.AuditThrough || !yield(record) {
				return
			}
		}
	}
	return batch
}

// fetchMissing imports the released batches that the store lacks, from the controller that has most.
func (f *follower) fetchMissing(ctx context.Context, view *fsm.View) error {
	released, has := view.Archive().ReleasedBatch, f.store.Mark().CompleteThrough
	if has >= released {
		return nil
	}
	answers := f.askMembers(ctx, view, 0, func(answers []answer) bool {
		return slices.ContainsFunc(answers, func(a answer) bool { return a.completeThrough >= released && a.ID != f.failedSource })
	})
	slices.SortFunc(answers, func(a, b answer) int { return cmp.Compare(b.completeThrough, a.completeThrough) })
	var errs []error
	for _, source := range answers {
		if source.completeThrough <= has {
			break
		}
		err := f.fetchFrom(ctx, source.ID, has)
		if err == nil {
			return nil
		}
		f.failedSource = source.ID
		errs = append(errs, fmt.Errorf("fetch from controller %s: %w", nameOf(view, source.ID), err))
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	return f.acceptLoss(ctx, view, answers)
}

func (f *follower) fetchFrom(ctx context.Context, member string, after int64) error {
	if err := f.checkFreeSpace(); err != nil {
		return err
	}
	exported, err := f.cluster.FetchArchive(ctx, member, after)
	if err != nil {
		return err
	}
	defer exported.Close()
	f.announceProgress(errors.New("it is being fetched from another controller"))
	return f.store.Import(ctx, exported, f.checkFreeSpace)
}

// acceptLoss goes on without batches that no controller that answered has, if an operator has said so.
func (f *follower) acceptLoss(ctx context.Context, view *fsm.View, answers []answer) error {
	released := view.Archive().ReleasedBatch
	lostUntil := uint64(released/1e9) + 1
	if view.Settings().GetHistoryLostUntil() < lostUntil || !isQuorum(f.replica.Servers(), answers, func(answer) bool { return true }) {
		return fmt.Errorf("no controller that answers has all of it. Start the other controllers; "+
			"if it is lost for good, set history_lost_until to %d", lostUntil)
	}
	mark := f.store.Mark()
	f.log.Warn("going on without lost history, as history_lost_until allows",
		"from", time.Unix(0, mark.CompleteThrough).UTC(), "until", time.Unix(0, released).UTC())
	mark.CompleteThrough = released
	return f.store.SetMark(ctx, mark)
}

// expire deletes a bounded number of old rows. It goes by state time, so a wrong local clock deletes nothing.
func (f *follower) expire(ctx context.Context, view *fsm.View) error {
	retention := archive.HistoryRetention(view)
	if time.Since(f.lastExpiry) < min(expireEvery, retention) {
		return nil
	}
	more, err := f.store.Expire(ctx, view.StateTime().Add(-retention).UnixNano(), view.StateTime().UnixNano())
	if !more {
		f.lastExpiry = time.Now()
	}
	if err != nil {
		return fmt.Errorf("delete expired history: %w", err)
	}
	return nil
}
