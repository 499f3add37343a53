package run

import (
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// What the spool files of a step may take of a disk that is nearly full, so that a job with too much output slows only itself.
const (
	// spoolReserve is the free space below which the disk counts as that.
	spoolReserve = 256 << 20
	// SpoolAhead is how many bytes they may have then before tasks wait for the reader.
	SpoolAhead = 16 << 20
	// SpoolBehind is how many stay at least, and half of how many at most, of what was sent to the reader: more than a connection that breaks can lose.
	SpoolBehind = 6 << 20
)

// NearlyFull reports whether the disk of a path is.
func NearlyFull(path string) bool {
	var disk unix.Statfs_t
	return unix.Statfs(path, &disk) == nil && disk.Bavail*uint64(disk.Bsize) < spoolReserve
}

// beginLink names the link whose target is the offset from which on a spool file has what was written. A hole alone may be zeros that were written, and
// a short link needs no block.
func beginLink(path string) string { return path + ".from" }

// SpoolBegin returns the offset from which on a spool file has what was written; before it there are zeros.
func SpoolBegin(path string) int64 {
	target, _ := os.Readlink(beginLink(path)) // As a rule there is none.
	begin, _ := strconv.ParseInt(target, 10, 64)
	return begin
}

// ForgetSpool gives back the space of a spool file up to an offset. Offsets stay as they are.
func ForgetSpool(path string, until int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if until = min(until, info.Size()); until <= SpoolBegin(path) {
		return nil
	}
	link := temporary(beginLink(path))
	_ = os.Remove(link) // of an agent that was killed just here
	if err := errors.Join(os.Symlink(strconv.FormatInt(until, 10), link), os.Rename(link, beginLink(path))); err != nil {
		return err
	}
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, until)
}
