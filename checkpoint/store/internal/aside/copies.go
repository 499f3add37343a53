package aside

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file keeps copies of saves that a program would destroy if it started over.

const (
	// copyVersion begins the version under which a shelf has such a copy.
	copyVersion = "copy "
	// spaceFactor leaves space for two of the program's own saves, which must not fail for the sake of the copy.
	spaceFactor = 3
)

var errChanged = errors.New("the save has changed")

// Keep copies a save to the job's hidden directory in or beside dir, and returns the copy's path. That is empty if the save is no
// longer as recorded. A save with its step in its name is only in danger of deletion, so hard links do.
func Keep(job Job, dir string, c *apiv1.Checkpoint, deadline time.Time) (hidden string, err error) {
	h := shelf{dir, c.JobId}
	job.Refresh(c.Path)
	hidden, name := h.find(c.Path, copyVersion+c.ManifestHash)
	if hidden != "" { // An interrupted call has made it.
		return hidden, nil
	}
	stamp := stampOf(c.Path)
	if found, err := job.Judge(c); err != nil || found == nil || found.Manifest != c.ManifestHash {
		return "", err
	}
	duplicate := func(to string) error {
		if checkpoint.IsNumbered(c) {
			return linkTree(c.Path, to)
		}
		if err := checkSpace(dir, spaceFactor*c.Bytes); err != nil {
			return err
		}
		return copyTree(c.Path, to, deadline)
	}
	for _, place := range h.places(c.Format) {
		if err = h.create(place); err != nil {
			continue
		}
		hidden = filepath.Join(place, name)
		err = installFrom(place, hidden, func(temporary string) error {
			err := duplicate(temporary)
			if stampOf(c.Path) != stamp {
				return errChanged
			}
			return err
		})
		if err == nil {
			return hidden, nil
		}
		_ = syscall.Rmdir(place) // It succeeds only if the directory is empty.
	}
	if errors.Is(err, errChanged) {
		return "", nil
	}
	return "", err
}

func checkSpace(dir string, bytes uint64) error {
	var space syscall.Statfs_t
	if err := syscall.Statfs(dir, &space); err != nil {
		return err
	}
	if isStated := space.Blocks > 0; isStated && space.Bavail*uint64(space.Bsize) < bytes {
		return syscall.ENOSPC
	}
	return nil
}

func linkTree(from, to string) error {
	return mirrorTree(from, to, func(path, linked string, _ fs.FileInfo) error { return os.Link(path, linked) })
}

// Discard removes what Keep has made for a job.
func Discard(job uint32, hidden string) error {
	place := filepath.Dir(hidden)
	if filepath.Clean(hidden) != hidden || filepath.Base(place) != fmt.Sprint(Prefix, job) {
		return fmt.Errorf("%s is not in the hidden directory of job %d", hidden, job)
	}
	if err := os.RemoveAll(hidden); err != nil {
		return err
	}
	_ = syscall.Rmdir(place) // It succeeds only if the directory is empty.
	return nil
}
