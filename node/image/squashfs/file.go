package squashfs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/ops/host/filelock"
	"github.com/muster-hpc/muster/ops/host/mounts"
	"github.com/muster-hpc/muster/proto/imageref"
)

const (
	magic = "hsqs"
	// maxRememberedDigests bounds a user's directory of digests. A forgotten file is hashed again.
	maxRememberedDigests = 256
	// timestampResolution covers file systems that keep whole seconds. A younger file could change again with the same time.
	timestampResolution = 2 * time.Second
)

// File is an open squashfs file. Replacing the file at its path does not affect it.
type File struct {
	file *os.File
	// offset is where the file system begins.
	offset int64
	// opened is the file's state at Open.
	opened fileState
}

// fileState changes whenever a file's content does. No user can set the change time.
type fileState struct {
	device, inode     uint64
	size              int64
	modified, changed int64
}

// Open opens a squashfs file, or the root file system of a SIF file.
func Open(path string) (*File, error) {
	// Without O_NONBLOCK, opening a pipe waits for a writer.
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	start := make([]byte, len(magic))
	offset, err := findSIFRoot(file)
	if !mounts.IsOutage(err) {
		_, err = file.ReadAt(start, offset)
	}
	if mounts.IsOutage(err) {
		file.Close()
		return nil, err
	}
	if err != nil || string(start) != magic {
		file.Close()
		return nil, imagespec.Failf(imagespec.CauseInvalid, "the file is not in squashfs format, nor an unencrypted SIF image; "+
			"make one with \"enroot import\", \"apptainer build\", --container-save or mksquashfs")
	}
	f := &File{file: file, offset: offset}
	if f.opened, err = f.readState(); err != nil {
		file.Close()
		return nil, err
	}
	return f, nil
}

// Close closes the file.
func (f *File) Close() error { return f.file.Close() }

func (f *File) readState() (fileState, error) {
	var stat syscall.Stat_t
	err := syscall.Fstat(int(f.file.Fd()), &stat)
	return fileState{device: stat.Dev, inode: stat.Ino, size: stat.Size, modified: stat.Mtim.Nano(), changed: stat.Ctim.Nano()}, err
}

func (f *File) checkUnchanged() error {
	state, err := f.readState()
	if err == nil && state != f.opened {
		return imagespec.Failf(imagespec.CauseChanged, "the file changed while it was read; submit the job again when the file is complete")
	}
	return err
}

// Digest returns the digest of the file's content. It remembers digests in digestDir, so that only the first call reads the file.
func (f *File) Digest(ctx context.Context, digestDir string, report func(imagespec.Progress)) (string, error) {
	if time.Since(time.Unix(0, f.opened.changed)).Abs() < timestampResolution {
		return f.hash(ctx, report)
	}
	return f.rememberedDigest(ctx, digestDir, report)
}

func (f *File) rememberedDigest(ctx context.Context, digestDir string, report func(imagespec.Progress)) (string, error) {
	if err := os.MkdirAll(digestDir, 0o700); err != nil {
		return "", err
	}
	state := f.opened
	name := fmt.Sprintf("%x-%x-%x-%x-%x", state.device, state.inode, state.size, state.modified, state.changed)
	memo, err := os.OpenFile(filepath.Join(digestDir, name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	defer memo.Close()
	// The jobs of an array start together, and only one of them should read the file.
	if err := filelock.Lock(memo, syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", memo.Name(), err)
	}
	if known, err := io.ReadAll(io.LimitReader(memo, 128)); err == nil && imageref.IsDigest(string(known)) {
		return string(known), nil
	}
	forgetOldDigests(digestDir)
	digest, err := f.hash(ctx, report)
	if err != nil {
		return "", err
	}
	_, err = memo.WriteAt([]byte(digest), 0)
	return digest, err
}

// forgetOldDigests ignores errors, because other processes of the user remove the same files.
func forgetOldDigests(digestDir string) {
	entries, _ := os.ReadDir(digestDir)
	var memos []os.FileInfo
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			memos = append(memos, info)
		}
	}
	slices.SortFunc(memos, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, memo := range memos[min(len(memos), maxRememberedDigests):] {
		_ = os.Remove(filepath.Join(digestDir, memo.Name()))
	}
}

func (f *File) hash(ctx context.Context, report func(imagespec.Progress)) (string, error) {
	hasher := sha256.New()
	buffer := make([]byte, 4<<20) // the size of a request to a parallel file system
	progress := imagespec.Progress{Phase: imagespec.Hashing, Total: f.opened.size}
	for progress.Done < progress.Total {
		if err := ctx.Err(); err != nil {
			return "", err
		}
		n, err := f.file.ReadAt(buffer, progress.Done)
		hasher.Write(buffer[:n])
		progress.Done += int64(n)
		report(progress)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("sha256:%x", hasher.Sum(nil)), f.checkUnchanged()
}
