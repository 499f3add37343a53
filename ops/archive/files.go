package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/archive/export"
	"github.com/muster-hpc/muster/ops/archive/store"
)

// reservedBytes is the free space that history leaves to the Raft log and its snapshots, without which the controller stops.
const reservedBytes = 256 << 20

// StorePath returns the SQLite file in a controller's data directory.
func StorePath(dataDir string) string { return filepath.Join(export.Dir(dataDir), "history.db") }

// prepareStore leaves a sound store open whose mark is valid for the view.
func (f *follower) prepareStore(ctx context.Context, view *fsm.View) error {
	if err := f.dropUnsoundStore(); err != nil {
		return err
	}
	if f.store == nil {
		st, err := store.Open(StorePath(f.dataDir))
		if errors.Is(err, store.ErrDamaged) && f.hasOtherMembers() {
			return errors.Join(err, f.setStoreAside("it cannot be opened"))
		}
		if err != nil {
			return err
		}
		f.setStore(st)
	}
	if owner := f.store.Mark().ClusterID; owner != "" && owner != view.ClusterID() {
		return errors.Join(fmt.Errorf("the store belongs to cluster %s", owner), f.setStoreAside("it belongs to another cluster"))
	}
	if err := f.adoptStore(ctx, view); err != nil {
		return err
	}
	return f.importSeed(ctx)
}

// dropUnsoundStore keeps a damaged store on the only controller, where most of it is better than none.
func (f *follower) dropUnsoundStore() error {
	switch {
	case f.store == nil:
	case f.store.Vanished():
		f.log.Error("the history store was deleted or replaced while in use", "path", StorePath(f.dataDir))
		f.closeStore()
	case f.store.Damaged() && f.hasOtherMembers():
		return f.setStoreAside("it is damaged")
	}
	return nil
}

func (f *follower) hasOtherMembers() bool { return len(f.replica.Servers()) > 1 }

func (f *follower) setStoreAside(reason string) error {
	f.closeStore()
	aside, err := store.SetAside(StorePath(f.dataDir))
	if err != nil {
		return fmt.Errorf("set the history store aside: %w", err)
	}
	f.log.Error("the history store was set aside, and is fetched again from the other controllers", "reason", reason, "path", aside)
	return nil
}

// adoptStore makes the mark valid for the view. Batches after a restored state belong to a history that the cluster has left, and
// say nothing of the batches that it has opened since. Their rows stay, because those jobs did run.
func (f *follower) adoptStore(ctx context.Context, view *fsm.View) error {
	mark := f.store.Mark()
	if isValidFor(mark, view) {
		return nil
	}
	mark.ClusterID = view.ClusterID()
	if restore := records.LastRestore(view); restore != nil {
		// A batch's name is ahead of state time by a nanosecond for each batch that was opened while that time stood still.
		lastShared := restore.StateTime.AsTime().Add(time.Millisecond).UnixNano()
		mark.Restore, mark.CompleteThrough = restore.Incarnation, min(mark.CompleteThrough, lastShared)
	}
	return f.store.SetMark(ctx, mark)
}

// importSeed takes in the history that a restore left.
func (f *follower) importSeed(ctx context.Context) error {
	if f.seedImported {
		return nil
	}
	err := export.ConsumeSeed(f.dataDir, func(r io.Reader) error {
		f.log.Info("importing the history of a backup", "path", export.SeedPath(f.dataDir))
		f.announceProgress(errors.New("it is being imported from a backup"))
		return f.store.Import(ctx, r, f.checkFreeSpace)
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("import %s: %w", export.SeedPath(f.dataDir), err)
	}
	f.seedImported = true
	return nil
}

func (f *follower) checkFreeSpace() error {
	dir := export.Dir(f.dataDir)
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		return fmt.Errorf("measure the free space of %s: %w", dir, err)
	}
	free := disk.Bavail * uint64(disk.Bsize)
	if free >= reservedBytes {
		return nil
	}
	unused, err := f.store.UnusedBytes()
	if err != nil || unused >= reservedBytes {
		return err
	}
	return fmt.Errorf("%s has %d MiB free and history leaves %d MiB to Raft: free disk space, or lower history_retention_s",
		dir, free>>20, reservedBytes>>20)
}
