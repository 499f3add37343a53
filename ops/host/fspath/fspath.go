package fspath

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Exists reports whether a path leads to a file that this process can see. It follows symbolic links.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// IsSame reports whether two paths lead to the same file.
func IsSame(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// RemoveIfPresent is os.Remove, except that a missing file is no error.
func RemoveIfPresent(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// MakeDirs is os.MkdirAll, except that new directories get exactly the mode, whatever the umask.
func MakeDirs(dir string, mode fs.FileMode) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := MakeDirs(filepath.Dir(dir), mode); err != nil {
		return err
	}
	if err := os.Mkdir(dir, mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Chmod(dir, mode)
}

// Cause returns a file system's error without its paths, for a message that has them already or must not vary with them.
func Cause(err error) error {
	if ofPath, ok := errors.AsType[*fs.PathError](err); ok {
		return ofPath.Err
	}
	if ofLink, ok := errors.AsType[*os.LinkError](err); ok {
		return ofLink.Err
	}
	return err
}
