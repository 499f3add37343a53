package aside

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// copyLimit bounds a copy, so that the attempt is prepared in time. copyChunk is the number of bytes between looks at the clock.
	copyLimit = 12 * time.Second
	copyChunk = 32 << 20
)

var errSlowCopy = errors.New("copying it to this path takes too long")

// replaceLastCopy puts a copy of the best save in the place of a file such as last.ckpt that is set aside. Without that name the program
// would start from nothing. A link would not do: the program's next save would write through it, and destroy its target.
func (all saves) replaceLastCopy(s *save) error {
	s.LacksStandIn = false
	if s.AsidePath == "" || s.isPresent && !s.hasStandIn || !s.isOwn() || !s.meansNewest() || s.job.Layout != nil {
		return nil
	}
	source := all.best(func(other *save) bool {
		isBeside := filepath.Dir(other.Path) == filepath.Dir(s.Path)
		return isBeside && other.Format == s.Format && other.canStandInFor(s)
	})
	if s.hasStandIn && source != nil && stampOf(source.Path) == stampOf(s.Path) {
		return nil
	}
	if err := s.hideStandIn(); err != nil || source == nil {
		return err
	}
	s.AsideMessage = "a copy of " + filepath.Base(source.Path) + " took its place"
	if earlier, _ := s.shelf.find(s.Path, stampOf(source.Path)); earlier != "" {
		return takeBack(earlier, s.Path)
	}
	deadline := time.Now().Add(copyLimit)
	err := s.shelf.install(s.Path, func(temporary string) error { return copyTree(source.Path, temporary, deadline) })
	getsLink := s.Format == lightning && lastName.MatchString(filepath.Base(s.Path))
	s.LacksStandIn = err != nil && !getsLink
	return err
}

// findStandIns marks the saves that are set aside and have a copy of another save at their path. The ledger does not enter such a copy,
// so that the save can return.
func (all saves) findStandIns() {
	for _, s := range all {
		if !s.isPresent || s.AsidePath == "" {
			continue
		}
		stamp := stampOf(s.Path)
		s.hasStandIn = stamp != stampOf(s.AsidePath) && slices.ContainsFunc(all, func(source *save) bool {
			isBeside := source != s && filepath.Dir(source.Path) == filepath.Dir(s.Path)
			return isBeside && stampOf(cmp.Or(source.AsidePath, source.Path)) == stamp
		})
	}
}

// hideStandIn frees the save's path. The copy is kept for the next time: a job may skip a checkpoint and return to it many times.
func (s *save) hideStandIn() error {
	if !s.hasStandIn {
		return nil
	}
	s.AsideMessage = ""
	_, err := s.shelf.put(s.Path, stampOf(s.Path), s.Format)
	return err
}

// stampOf returns the total size and the latest time of the files at a path, which a copy shares with its source.
func stampOf(path string) string {
	var size, latest int64
	_ = filepath.Walk(path, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			size, latest = size+info.Size(), max(latest, info.ModTime().UnixNano())
		}
		return nil
	})
	return fmt.Sprint(size, latest)
}

// mirrorTree makes the directories of a tree again at another path, and calls place for every other entry. from may be a file.
func mirrorTree(from, to string, place func(path, mirrored string, info fs.FileInfo) error) error {
	return filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		mirrored := to + strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case info.IsDir():
			return os.Mkdir(mirrored, info.Mode().Perm()|0o700)
		}
		return place(path, mirrored, info)
	})
}

// copyTree copies a file or directory. The files keep their times, so that the copy does not count as a new save.
func copyTree(from, to string, deadline time.Time) error {
	return mirrorTree(from, to, func(path, copied string, info fs.FileInfo) error {
		if !info.Mode().IsRegular() {
			if link, ok := readPointer(path); ok {
				return link.writeTo(copied)
			}
			return nil
		}
		if err := writeFile(copied, info.Mode(), func(f *os.File) error { return copyData(path, f, deadline) }); err != nil {
			return err
		}
		return os.Chtimes(copied, time.Time{}, info.ModTime())
	})
}

func copyData(from string, to *os.File, deadline time.Time) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	for time.Now().Before(deadline) {
		_, err := io.CopyN(to, source, copyChunk)
		if errors.Is(err, io.EOF) {
			return nil
		}
		// Without a sync for each chunk, the last one could take far longer than the limit.
		if err := errors.Join(err, to.Sync()); err != nil {
			return err
		}
	}
	return errSlowCopy
}

// writeFile creates a file, and returns when its contents are on disk.
func writeFile(path string, mode fs.FileMode, fill func(*os.File) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode.Perm())
	if err != nil {
		return err
	}
	_ = f.Chmod(mode.Perm()) // The umask is the agent's. Some file systems have no modes.
	return errors.Join(fill(f), f.Sync(), f.Close())
}
