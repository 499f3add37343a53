package ledger

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/store"

	"github.com/muster-hpc/muster/node/internal/storage"
)

// checkStorage returns an error if a directory cannot be reached on this node.
func (a Attempt) checkStorage(ctx context.Context, dir string, need storage.Need) error {
	if a.Storage == nil {
		return nil
	}
	return a.Storage(ctx, dir, need)
}

// withoutOutages drops what a scan found in directories that cannot be reached, and returns why. Files that a job writes onto a
// bare mount point are no checkpoints, and their neighbours are not gone.
func (a Attempt) withoutOutages(ctx context.Context, found []checkpoint.Found) ([]checkpoint.Found, error) {
	if ctx.Err() != nil {
		// The scan ran out of time in one directory. What it found in the others still counts; the check has its own time limit.
		if !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
			return nil, ctx.Err()
		}
		ctx = context.WithoutCancel(ctx)
	}
	var failed []error
	for _, dir := range a.Directories {
		if err := a.checkStorage(ctx, dir, storage.Reachable); err != nil {
			failed = append(failed, err)
			found = slices.DeleteFunc(found, func(f checkpoint.Found) bool { return below(f.Path, []string{dir}) })
		}
	}
	return found, errors.Join(failed...)
}

// confirmTorn returns an error if an outage, rather than damage, may be why checkpoints were found torn.
func (a Attempt) confirmTorn(ctx context.Context, found *store.Check) error {
	for _, torn := range found.Torn {
		if err := a.checkStorage(ctx, path.Dir(torn.Path), storage.Mounted); err != nil {
			return err
		}
		if found.Path != "" {
			continue // a directory on another node's own disk must not keep the job from a checkpoint that is here
		}
		if err := a.checkStorage(ctx, a.directoryOf(torn.Path), storage.Present); err != nil {
			return err
		}
	}
	return nil
}

// directoryOf returns the declared directory that holds a checkpoint, or else its parent.
func (a Attempt) directoryOf(checkpointPath string) string {
	for _, dir := range a.Directories {
		if below(checkpointPath, []string{dir}) {
			return dir
		}
	}
	return path.Dir(checkpointPath)
}

// asFault makes a failure to read checkpoints a storage fault: the job waits, and neither it nor the node is charged.
func asFault(err error) error {
	if fault, ok := errors.AsType[*storage.Fault](err); ok {
		return fault
	}
	// All users see the fault, but the paths of checkpoints are private. The error may be a child process's text.
	parts := slices.DeleteFunc(strings.Split(err.Error(), ": "), func(part string) bool { return strings.Contains(part, "/") })
	return storage.NewFault(strings.Join(slices.Insert(parts, 0, "the job's checkpoints cannot be read on this node"), ": "))
}
