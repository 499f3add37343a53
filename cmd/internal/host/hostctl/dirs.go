package hostctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofrs/flock"
)

// sharedDirs are the directories that every user must be able to enter, to reach the socket and a job's script.
func (h *Host) sharedDirs() []string {
	return []string{h.Layout.ConfigDir(), filepath.Dir(h.Layout.AgentDir()), h.Layout.RunDir()}
}

// MakeDirs creates the directories above the daemons' own, with mode 0755 whatever the umask.
func (h *Host) MakeDirs() error {
	_, err := makeSharedDirs(h.sharedDirs()...)
	return err
}

// Lock is MakeDirs, and excludes other commands that set up the host until unlock is called. unlock removes the directories
// that Lock created and that are still empty, so a command that was refused leaves nothing behind.
func (h *Host) Lock() (unlock func(), _ error) {
	if err := h.checkPermissions(); err != nil {
		return nil, err
	}
	created, err := makeSharedDirs(h.sharedDirs()...)
	if err != nil {
		return nil, err
	}
	lock := flock.New(h.Layout.ConfigDir(), flock.SetFlag(os.O_RDONLY))
	switch isLocked, err := lock.TryLock(); {
	case err != nil:
		return nil, fmt.Errorf("lock %s: %w", lock.Path(), err)
	case !isLocked:
		return nil, fmt.Errorf("another muster command is setting up this host (%s is locked): wait for it to finish", lock.Path())
	}
	return func() {
		for _, path := range slices.Backward(created) {
			_ = os.Remove(path) // fails for a directory that is in use
		}
		_ = lock.Close()
	}, nil
}

// makeSharedDirs returns the directories that it created, parents first.
func makeSharedDirs(dirs ...string) (created []string, _ error) {
	for _, dir := range dirs {
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		parents, err := makeSharedDirs(filepath.Dir(dir))
		if err != nil {
			return nil, err
		}
		if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
		if err := os.Chmod(dir, 0o755); err != nil {
			return nil, err
		}
		created = append(append(created, parents...), dir)
	}
	return created, nil
}

// lockFile waits for an exclusive lock on a file, which it creates.
func lockFile(ctx context.Context, path string) (unlock func(), _ error) {
	lock := flock.New(path, flock.SetFlag(os.O_RDWR|os.O_CREATE), flock.SetPermissions(0o600))
	switch _, err := lock.TryLockContext(ctx, pollInterval); {
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w; run this command as the user who set up the host", err)
	case err != nil:
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return func() { _ = lock.Close() }, nil
}
