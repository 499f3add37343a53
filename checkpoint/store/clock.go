package store

import (
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/checkpoint"
)

// The times of files decide which job wrote a checkpoint, which save is the latest, and whether one is still being written. An NFS server
// sets them by its own clock, and other file systems by the writing node's.

const (
	// smallestLag is above the resolution of file times, so that clocks which agree leave all times as they are.
	smallestLag = 2 * time.Second
	// maxTouched bounds the search for a file of the user's in a directory that belongs to another.
	maxTouched = 256
)

// fileClock relates the clock that dates a directory's files to the cluster's time.
type fileClock struct {
	// clusterNow is when the clock was read.
	clusterNow time.Time
	// lag is how far the clock is behind the cluster's time; negative if it is ahead.
	lag time.Duration
}

// readFileClock takes what must be added to this host's wall clock to get the cluster's time.
func readFileClock(dir string, offset time.Duration) fileClock {
	earliest := time.Now().Add(offset)
	if !isNFS(dir) {
		return fileClock{earliest, offset.Round(time.Second)}
	}
	server, ok := readServerClock(dir)
	latest := time.Now().Add(offset)
	switch {
	case ok && earliest.Sub(server) > smallestLag:
		return fileClock{latest, earliest.Sub(server).Round(time.Second)}
	case ok && server.Sub(latest) > smallestLag:
		return fileClock{latest, latest.Sub(server).Round(time.Second)}
	}
	return fileClock{clusterNow: latest}
}

// now returns the time that a file would have got when the clock was read.
func (c fileClock) now() time.Time { return c.toFileTime(c.clusterNow) }

func (c fileClock) toFileTime(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return t.Add(-c.lag)
}

// correct converts a checkpoint's times to the cluster's time. A save from before a step of the clock may not end up in the future,
// where it would outrank all later saves.
func (c fileClock) correct(f *checkpoint.Found) {
	if c.lag == 0 || f.Last.IsZero() {
		return
	}
	shift := min(c.lag, c.clusterNow.Sub(f.Last))
	f.First, f.Last = f.First.Add(shift), f.Last.Add(shift)
}

// readServerClock has the server set the access time of the directory, or of an entry if the user does not own the directory. That
// changes no contents and no modification time. Tests replace it.
var readServerClock = func(dir string) (time.Time, bool) {
	opened, err := os.Open(dir)
	if err != nil {
		return time.Time{}, false
	}
	defer opened.Close()
	names, _ := opened.Readdirnames(maxTouched) // without entries, the directory itself is still tried
	accessTimeOnly := []unix.Timespec{{Nsec: unix.UTIME_NOW}, {Nsec: unix.UTIME_OMIT}}
	for _, name := range append([]string{"."}, names...) {
		var stat unix.Statx_t
		if unix.UtimesNanoAt(int(opened.Fd()), name, accessTimeOnly, unix.AT_SYMLINK_NOFOLLOW) == nil &&
			unix.Statx(int(opened.Fd()), name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_FORCE_SYNC, unix.STATX_CTIME, &stat) == nil {
			return time.Unix(stat.Ctime.Sec, int64(stat.Ctime.Nsec)), true
		}
	}
	return time.Time{}, false
}
