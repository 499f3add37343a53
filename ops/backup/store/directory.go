package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

const (
	// partialPrefix begins the name of a file that is still being written.
	partialPrefix = ".muster-backup-partial-"
	// abandonedAfter is how long a partial file is unchanged before its writer counts as dead. Other controllers may share the directory.
	abandonedAfter = 10 * time.Minute

	// A tenth of the file system is kept free, within these bounds. The lower one exceeds a controller's own threshold for a
	// full disk; the upper one holds several snapshots of the largest supported state.
	minReserve = 128 << 20
	maxReserve = 2 << 30
)

// ErrDiskFull is wrapped by the error of a Put that found too little free space.
var ErrDiskFull = errors.New("the disk is full")

// Directory is a Store in a local directory. Its files have mode 0600.
type Directory struct {
	Path string
	// KeepReserve makes Put fail before it uses the last of the free space, which a controller needs for its log.
	KeepReserve bool
}

// Location implements Store.
func (d Directory) Location(name string) string { return filepath.Join(d.Path, name) }

// Put implements Store. It creates the directory if necessary.
func (d Directory) Put(ctx context.Context, name string, write func(io.Writer) error) (int64, error) {
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return 0, fmt.Errorf("create the backup directory: %w", err)
	}
	d.removeAbandoned()
	size, err := d.replaceFile(ctx, name, write)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return 0, fmt.Errorf("%w: no space is left in %s", ErrDiskFull, d.Path)
	}
	return size, err
}

func (d Directory) replaceFile(ctx context.Context, name string, write func(io.Writer) error) (int64, error) {
	file, err := os.CreateTemp(d.Path, partialPrefix+"*")
	if err != nil {
		return 0, fmt.Errorf("cannot write to %s: %w", d.Path, errors.Unwrap(err))
	}
	out := &countingWriter{out: fileWriter{ctx: ctx, file: file, directory: d}}
	err = write(out)
	if err == nil {
		err = file.Sync()
	}
	err = errors.Join(err, file.Close())
	if err == nil {
		err = os.Rename(file.Name(), d.Location(name))
	}
	if err != nil {
		return 0, errors.Join(err, os.Remove(file.Name()))
	}
	return out.count, atomicfile.SyncDir(d.Path)
}

// removeAbandoned deletes what killed writers left. It may fail without harm: the next Put tries again.
func (d Directory) removeAbandoned() {
	entries, _ := os.ReadDir(d.Path)
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), partialPrefix) {
			continue
		}
		if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(d.Location(entry.Name()))
		}
	}
}

// fileWriter stops when its context ends or the reserve is reached.
type fileWriter struct {
	ctx       context.Context
	file      *os.File
	directory Directory
}

func (w fileWriter) Write(data []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	if w.directory.KeepReserve {
		if err := w.directory.checkReserve(int64(len(data))); err != nil {
			return 0, err
		}
	}
	return w.file.Write(data)
}

func (d Directory) checkReserve(needed int64) error {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(d.Path, &stat); err != nil {
		return fmt.Errorf("get the free space of %s: %w", d.Path, err)
	}
	if stat.Blocks == 0 {
		return nil // some FUSE file systems report no size
	}
	free := int64(stat.Bavail) * stat.Bsize
	reserve := min(max(int64(stat.Blocks)*stat.Bsize/10, minReserve), maxReserve)
	if free-needed < reserve {
		return fmt.Errorf("%w: a backup would leave less than %d MiB free in %s; free space, keep fewer backups or choose another destination",
			ErrDiskFull, reserve>>20, d.Path)
	}
	return nil
}

// Get implements Store.
func (d Directory) Get(_ context.Context, name string) (io.ReadCloser, error) {
	file, err := os.Open(d.Location(name))
	if err != nil {
		return nil, err
	}
	return file, nil
}

// List implements Store. The error wraps fs.ErrNotExist if the directory does not exist.
func (d Directory) List(context.Context) ([]Object, error) {
	entries, err := os.ReadDir(d.Path)
	if err != nil {
		return nil, err
	}
	if len(entries) > maxObjects {
		return nil, tooManyObjects(d.Path)
	}
	var objects []Object
	for _, entry := range entries {
		info, err := os.Stat(d.Location(entry.Name()))
		if err != nil || !info.Mode().IsRegular() || strings.HasPrefix(entry.Name(), partialPrefix) {
			continue
		}
		objects = append(objects, Object{Name: entry.Name(), Size: info.Size(), Modified: info.ModTime()})
	}
	return objects, nil
}

// Delete implements Store.
func (d Directory) Delete(_ context.Context, name string) error {
	err := os.Remove(d.Location(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
