package localsets

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hpc/muster/node/rights"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// maxParts bounds the parts on a node, and so a report, while sets are not being completed. Three sets and their copies are usual.
const maxParts = 16

var errUnread = errors.New("a part cannot be read")

// isUnread reports whether an error of readPart says nothing about the part's files.
func isUnread(err error) bool {
	_, isOfFileSystem := errors.AsType[*fs.PathError](err)
	return isOfFileSystem && !errors.Is(err, fs.ErrNotExist)
}

// store has one job's parts on this node. It is safe for concurrent use.
type store struct {
	dir   string
	user  rights.User
	limit uint64

	// mu is held during changes of the directory, but not while a part is sent or received.
	mu sync.Mutex
	// parts are ordered by compareParts. The list is replaced, never changed.
	parts []part
	// incoming is the size of the part that is being received.
	incoming uint64
	// protected is the set that a restart would use, and pinned the one that is being replicated. Neither is evicted.
	protected, pinned setID
	// latest is the last set that the job has tried to commit here. Failed commits count, so that all nodes see the same branches.
	latest setID
}

// asUser calls f with the job's directory and its user's rights.
func (s *store) asUser(f func(*os.Root) error) error {
	root, err := os.OpenRoot(s.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return s.user.Do(func() error { return f(root) })
}

// load finds the parts that are intact and wanted, and deletes all others. Between two attempts it deletes interrupted saves too, but
// leaves a part that it cannot read, and returns errUnread.
func (s *store) load(a Attempt) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asUser(func(root *os.Root) error {
		entries, err := fs.ReadDir(root.FS(), setsDir)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		var newestOwn *nodev1.LocalManifest
		for _, e := range entries {
			dir := path.Join(setsDir, e.Name())
			manifest, _, unusable := readPart(root, dir)
			if isUnread(unusable) && a.retries() {
				err = errors.Join(err, fmt.Errorf("%w: %w", errUnread, unusable))
				continue
			}
			if unusable != nil || !a.wants(manifest.Part) || len(s.parts) == maxParts {
				err = errors.Join(err, root.RemoveAll(dir))
				continue
			}
			s.add(manifest.Part)
			if isOwn := manifest.ContentsCrc32C == nil; isOwn && setOf(manifest.Part).compare(s.latest) > 0 {
				newestOwn, s.latest = manifest, setOf(manifest.Part)
			}
		}
		if newestOwn != nil && !a.isRunning() {
			err = errors.Join(err, removeInterruptedSaves(root, newestOwn))
		}
		return err
	})
}

func (s *store) list() []part {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.parts
}

// add needs s.mu.
func (s *store) add(p part) {
	s.parts = slices.SortedFunc(slices.Values(append(slices.Clone(s.parts), p)), compareParts)
}

// remove needs s.mu.
func (s *store) remove(root *os.Root, p part) error {
	s.parts = slices.DeleteFunc(slices.Clone(s.parts), func(other part) bool { return other == p })
	return root.RemoveAll(dirOf(p))
}

// protect deletes the sets before one, and keeps that one from being evicted.
func (s *store) protect(set setID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.protected = set
	return s.asUser(func(root *os.Root) (err error) {
		for _, p := range s.parts {
			if setOf(p).compare(set) < 0 {
				err = errors.Join(err, s.remove(root, p))
			}
		}
		return err
	})
}

func (s *store) pin(set setID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pinned = set
}

// makeRoom evicts the oldest parts that nothing needs. Refusing the new part instead could leave every node full of sets that another
// node lacks. It needs s.mu.
func (s *store) makeRoom(root *os.Root, next part) error {
	for {
		needed := next.Bytes + s.incoming
		for _, p := range s.parts {
			needed += p.Bytes
		}
		if needed <= s.limit && len(s.parts) < maxParts {
			return nil
		}
		oldest := slices.IndexFunc(s.parts, func(p part) bool { return !slices.Contains([]setID{s.protected, s.pinned, setOf(next)}, setOf(p)) })
		if oldest < 0 {
			return fmt.Errorf("a part of %d KiB does not fit in --local-dir=%dM beside %d KiB of parts and copies that are still needed; "+
				"allow six times a part's size", next.Bytes>>10, s.limit>>20, (needed-next.Bytes)>>10)
		}
		if err := s.remove(root, s.parts[oldest]); err != nil {
			return err
		}
	}
}

// commit moves a directory of the user's into the store. It sets the part's branch and size. A part that is there already is no
// error if the directory is gone, because the call is then a repeated one.
func (s *store) commit(dir string, p part, mayGoBack bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	dir = path.Clean(dir)
	if top, _, _ := strings.Cut(dir, "/"); !fs.ValidPath(dir) || dir == "." || top == setsDir {
		return errors.New("it must be a directory that the job has made below $MUSTER_LOCAL_DIR")
	}
	return s.asUser(func(root *os.Root) error {
		info, err := root.Lstat(dir)
		if s.latest.attempt == p.Attempt {
			p.Branch = s.latest.branch
			if err == nil && mayGoBack && p.Step < s.latest.step {
				p.Branch++
			}
		}
		if err == nil && setOf(p).compare(s.latest) > 0 {
			s.latest = setOf(p)
		}
		later := slices.IndexFunc(s.parts, func(other part) bool { return other.Slot == p.Slot && compareParts(other, p) >= 0 })
		switch {
		case later >= 0 && errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case later >= 0:
			return fmt.Errorf("this node has committed step %d already; commit once on each node, with rising steps", s.parts[later].Step)
		case !info.IsDir():
			return errors.New("it is not a directory; put the files of a part into one")
		}
		l, err := listData(root, dir)
		if err != nil {
			return err
		}
		p.Bytes = l.bytes
		if err := s.makeRoom(root, p); err != nil {
			return err
		}
		if err := makePartDir(root, p); err != nil {
			return err
		}
		if err := sealPart(root, &nodev1.LocalManifest{Part: p, ListingSha256: l.sha256, Directory: dir}, dir); err != nil {
			return errors.Join(err, root.RemoveAll(dirOf(p)))
		}
		s.add(p)
		return nil
	})
}

// receive stores a part that another node sends. One call runs at a time.
func (s *store) receive(from io.Reader, p part) error {
	return s.asUser(func(root *os.Root) error {
		if isThere, err := s.reserve(root, p); isThere || err != nil {
			return err
		}
		err := makePartDir(root, p)
		if err == nil {
			err = readArchive(from, root, p)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.incoming = 0
		if err != nil {
			return errors.Join(err, root.RemoveAll(dirOf(p)))
		}
		s.add(p)
		return nil
	})
}

func (s *store) reserve(root *os.Root, p part) (isThere bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if findPart(s.parts, setOf(p), p.Slot) != nil {
		return true, nil
	}
	if err = s.makeRoom(root, p); err == nil {
		s.incoming = p.Bytes
	}
	return false, err
}

// send writes the part with a name for another node's receive.
func (s *store) send(to io.Writer, name string) error {
	parts := s.list()
	i := slices.IndexFunc(parts, func(p part) bool { return nameOf(p) == name })
	if i < 0 {
		return fs.ErrNotExist
	}
	return s.asUser(func(root *os.Root) error { return writeArchive(to, root, dirOf(parts[i])) })
}
