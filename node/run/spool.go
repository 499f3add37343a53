package run

import (
	"os"

	"golang.org/x/sys/unix"
)

// What spool files may take of a disk that is nearly full; rows of docs/limits.md.
const (
	// spoolReserve is the free space below which the disk counts as that.
	spoolReserve = 256 << 20
	// spoolAhead is how much a spool file may have then before its task waits for the reader.
	spoolAhead = 16 << 20
	// spoolBehind is how much stays of what was sent to the reader: more than a connection that breaks can lose.
	spoolBehind = 8 << 20
)

// SpoolCrowds reports whether a spool file takes more than its part of a disk that is nearly full.
func SpoolCrowds(f *os.File) bool {
	var file unix.Stat_t
	var disk unix.Statfs_t
	return unix.Fstat(int(f.Fd()), &file) == nil && file.Blocks*512 > spoolAhead &&
		unix.Fstatfs(int(f.Fd()), &disk) == nil && disk.Bavail*uint64(disk.Bsize) < spoolReserve
}

// ForgetSpool gives back the space of what was sent of a spool file. Offsets stay as they are.
func ForgetSpool(path string, sent int64) error {
	if sent <= spoolBehind+1<<20 {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, (sent-spoolBehind)&^(1<<20-1))
}

// SpoolBegin returns the offset from which on a spool file has what was written, if that is behind one that was just read; else that one.
func SpoolBegin(f *os.File, read int64) int64 {
	if first, err := unix.Seek(int(f.Fd()), 0, unix.SEEK_DATA); err == nil {
		return max(read, first)
	}
	return read
}
