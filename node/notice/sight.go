package notice

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file finds out whether a job has looked at its notice. That tells a program that obeys from one that stops early
// for its own reasons. Most programs only ask whether the file exists, which neither inotify nor the file's access time
// shows. But following a symbolic link sets the link's access time, so a watched notice is a link to its text.

const (
	textSuffix = ".text"
	// hiddenSuffix names the link while no notice holds. A rename keeps its access time.
	hiddenSuffix = ".hidden"
	// A new link has one of these access times, in seconds since 1970.
	notFollowed, notRecorded = 0, 1
)

// WriteWatched is like Write, but lets FindSight tell whether the notice was looked at.
func WriteWatched(path string, uid, gid uint32, n *apiv1.Notice) error {
	if err := Write(path+textSuffix, uid, gid, n); err != nil {
		return err
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return nil
	}
	err := makeLink(filepath.Base(path)+textSuffix, path+hiddenSuffix)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return Write(path, uid, gid, n) // The notice matters more than its sight.
	}
	if err := os.Rename(path+hiddenSuffix, path); err != nil {
		return fmt.Errorf("show a notice: %w", err)
	}
	return nil
}

// makeLink follows the new link once, because a file system may be mounted without access times.
func makeLink(target, link string) error {
	if err := os.Symlink(target, link); err != nil {
		return err
	}
	if err := setAccessTime(link, notFollowed); err != nil {
		return err
	}
	if _, err := os.Stat(link); err != nil {
		return err
	}
	if readSight(link) == apiv1.NoticeSight_NOTICE_SIGHT_SEEN {
		return setAccessTime(link, notFollowed)
	}
	return setAccessTime(link, notRecorded)
}

func setAccessTime(link string, seconds int64) error {
	at := unix.NsecToTimeval(seconds * 1e9)
	return unix.Lutimes(link, []unix.Timeval{at, at})
}

// WithdrawWatched takes a notice out of the job's sight; it is no error if there is none.
func WithdrawWatched(path string) error {
	if err := os.Rename(path, path+hiddenSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("withdraw a notice: %w", err)
	}
	return nil
}

// Remove removes all files of a notice, watched or not.
func Remove(path string) error {
	return errors.Join(Withdraw(path), Withdraw(path+hiddenSuffix), Withdraw(path+textSuffix))
}

// FindSight says whether a process has looked at any notice at a path. A look through a read-only mount leaves no trace.
func FindSight(path string) apiv1.NoticeSight {
	return max(readSight(path), readSight(path+hiddenSuffix))
}

func readSight(link string) apiv1.NoticeSight {
	var status unix.Stat_t
	switch err := unix.Lstat(link, &status); {
	case errors.Is(err, fs.ErrNotExist):
		return apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN
	case err != nil || status.Mode&unix.S_IFMT != unix.S_IFLNK || status.Atim.Sec == notRecorded:
		return apiv1.NoticeSight_NOTICE_SIGHT_UNKNOWN
	case status.Atim.Sec == notFollowed:
		return apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN
	}
	return apiv1.NoticeSight_NOTICE_SIGHT_SEEN
}
