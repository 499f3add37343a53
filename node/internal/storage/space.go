package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/mounts"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// MinFreeBytes and minFreeFiles are the least with which a file system is not full. Few fill up to the last block.
	MinFreeBytes = 256 << 10
	minFreeFiles = 4
	// probeBytes is the size of the write that finds an exceeded quota. It is too large to be kept in an inode.
	probeBytes = 16 << 10
)

const spaceRemedy = "free some space or raise the quota; the node notices by itself"

// space is what a user can still write into a directory.
type space struct {
	mount string
	// isWritable is false if the user cannot write there for another reason than space. The job then only reads there.
	isWritable bool
	// refusal is why a small file could not be written; nil if it could.
	refusal error
	// These are math.MaxUint64 if the file system has no such limit.
	freeBytes, totalBytes, freeFiles uint64
}

// measure looks at a request's directory, or at the one in which the job would create it. A file system that does not
// answer counts as not writable: that is an outage, which Check finds.
func (m *Monitor) measure(ctx context.Context, r Request) space {
	p := m.beginProbe(r)
	if p == nil {
		return space{}
	}
	done := make(chan space, 1)
	go func() { // left behind only with a file system that does not answer
		var found space
		_ = r.User.Do(func() error { // Without the user's rights nothing is found.
			found = measureDirectory(r.Directory)
			return nil
		})
		m.endProbe(p)
		done <- found
	}()
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	select {
	case found := <-done:
		return found
	case <-ctx.Done():
		return space{}
	}
}

func measureDirectory(dir string) space {
	resolved, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) && dir != filepath.Dir(dir) {
		return measureDirectory(filepath.Dir(dir))
	}
	var stat unix.Statfs_t
	if err != nil || unix.Statfs(resolved, &stat) != nil {
		return space{}
	}
	table, _ := mounts.ReadTable() // Check has reported that error.
	s := space{
		mount: table.Containing(resolved), refusal: writeProbe(resolved),
		freeBytes: math.MaxUint64, totalBytes: math.MaxUint64, freeFiles: math.MaxUint64,
	}
	s.isWritable = s.refusal == nil || errors.Is(s.refusal, unix.ENOSPC) || errors.Is(s.refusal, unix.EDQUOT)
	if stat.Blocks > 0 {
		s.freeBytes, s.totalBytes = stat.Bavail*uint64(stat.Frsize), stat.Blocks*uint64(stat.Frsize)
	}
	if stat.Files > 0 {
		s.freeFiles = stat.Ffree
	}
	return s
}

// writeProbe writes a file without a name. Only a write shows a quota on every file system, and on NFS only after a sync.
func writeProbe(dir string) error {
	f, err := os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	if errors.Is(err, unix.EOPNOTSUPP) {
		if f, err = os.CreateTemp(dir, ".muster-probe-"); err == nil {
			_ = os.Remove(f.Name()) // At worst a small hidden file stays.
		}
	}
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, probeBytes))
	return errors.Join(err, f.Sync(), f.Close())
}

// shortage says why some bytes cannot be written; empty if they can. It names no directory, which may be private.
func (s space) shortage(neededBytes uint64) string {
	switch {
	case !s.isWritable:
		return ""
	case errors.Is(s.refusal, unix.EDQUOT):
		return fmt.Sprintf("the disk quota on %s is exceeded", s.mount)
	case s.freeFiles < minFreeFiles:
		return fmt.Sprintf("%s is full: it has no free inodes", s.mount)
	case s.refusal != nil || s.freeBytes < MinFreeBytes:
		return fmt.Sprintf("%s is full", s.mount)
	case s.freeBytes < neededBytes:
		return fmt.Sprintf("%s is full: it has less than the %d MiB that a checkpoint needs", s.mount, (neededBytes-1)>>20+1)
	}
	return ""
}

// CheckSpace returns a *Fault unless the user can write some bytes into a directory. The node then has a condition until
// there is space.
func (m *Monitor) CheckSpace(ctx context.Context, r Request, neededBytes uint64) error {
	if s := m.measure(ctx, r); s.shortage(neededBytes) != "" {
		return m.raiseShortage(r, s, neededBytes)
	}
	return nil
}

func (m *Monitor) raiseShortage(r Request, s space, neededBytes uint64) *Fault {
	// Quotas differ by user, and a job with small checkpoints need not wait as long as one with large ones.
	found := outage{subject: fmt.Sprintln(s.mount, r.User.UID, neededBytes), reason: s.shortage(neededBytes)}
	code := m.raise(found, spaceRemedy, func(ctx context.Context) bool { return m.measure(ctx, r).shortage(neededBytes) == "" })
	return &Fault{Report: &apiv1.StorageFault{
		Code: code, Directory: r.publicDirectory(), Message: Printable(found.reason), NeededBytes: neededBytes,
	}}
}
