package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// unchangedID tells chown to leave the owner or the group as it is.
const unchangedID = -1

// Write replaces the file at path without waiting for the disk. The result survives a kill of the process; after a crash
// of the machine the file may be old or empty.
func Write(path string, data []byte, mode fs.FileMode) error {
	return WriteOwned(path, data, mode, unchangedID, unchangedID)
}

// WriteOwned is Write for a file that has the given owner and group from the moment it appears. An id of -1 is not changed.
func WriteOwned(path string, data []byte, mode fs.FileMode, uid, gid int) error {
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = file.Write(data)
	err = errors.Join(err, file.Chmod(mode))
	if uid != unchangedID || gid != unchangedID {
		err = errors.Join(err, file.Chown(uid, gid))
	}
	err = errors.Join(err, file.Close())
	if err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, errors.Join(err, os.Remove(file.Name())))
	}
	return nil
}

// WriteDurable replaces the file at path and syncs both the file and its directory. Once it returns nil, the new contents
// survive a crash of the machine.
func WriteDurable(path string, data []byte, mode fs.FileMode) error {
	dir := filepath.Dir(path)
	// renameio.WriteFile would keep the mode of the old file, and by default it puts the temporary file in $TMPDIR.
	file, err := renameio.NewPendingFile(path, renameio.WithTempDir(dir), renameio.WithStaticPermissions(mode))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = file.Write(data)
	if err == nil {
		err = file.CloseAtomicallyReplace()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, errors.Join(err, file.Cleanup()))
	}
	return SyncDir(dir)
}

// SyncDir makes the creations, renames and removals in a directory survive a crash of the machine.
func SyncDir(dir string) error {
	file, err := os.Open(dir)
	if err == nil {
		err = errors.Join(file.Sync(), file.Close())
	}
	if err != nil {
		return fmt.Errorf("sync directory %s: %w", dir, err)
	}
	return nil
}
