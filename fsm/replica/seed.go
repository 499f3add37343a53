package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"github.com/hashicorp/raft"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

// A new member is built in DIR/seed.tmp. Renaming that to DIR/seed commits it. Its files then take the place of the old ones, which
// move to the directory that DIR/seed/aside names. Whoever opens the directory next completes an interrupted move.
const (
	seedDir       = "seed"
	seedTempDir   = "seed.tmp"
	seedAsideFile = "aside"
)

// memberFiles are a member's entries in its data directory. The id is last, because it marks a directory as used.
var memberFiles = []string{raftDir, snapshotDir, quarantineFile, idFile}

// seed is a member under construction.
type seed struct {
	dir, id string
	// unlock lets other processes use the directory again.
	unlock func()
	// afterStep, if set, is called after each change to the directory. Tests interrupt there.
	afterStep func() error
}

// beginSeed makes the files of a member with a new id beside those in dir, and keeps the old member from starting.
func beginSeed(dir string) (*seed, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := completeSeed(dir); err != nil {
		return nil, err
	}
	unlock, err := lockLog(dir)
	if err != nil {
		return nil, err
	}
	s := &seed{dir: dir, unlock: unlock}
	if err = os.RemoveAll(s.tempDir()); err == nil {
		s.id, err = makeID(s.tempDir())
	}
	if err != nil {
		s.abandon()
		return nil, err
	}
	return s, nil
}

func (s *seed) tempDir() string { return filepath.Join(s.dir, seedTempDir) }

// abandon removes a seed that was not committed, and releases the directory.
func (s *seed) abandon() {
	_ = os.RemoveAll(s.tempDir()) // the next seed removes what is left
	s.unlock()
}

// lockLog takes the lock that a running member holds on its log.
func lockLog(dir string) (unlock func(), err error) {
	lock := flock.New(dbPath(dir), flock.SetFlag(os.O_RDONLY))
	switch isLocked, err := lock.TryLock(); {
	case errors.Is(err, fs.ErrNotExist):
		return func() {}, nil
	case err != nil:
		return nil, err
	case !isLocked:
		return nil, errInUse(dbPath(dir))
	}
	return func() { _ = lock.Close() }, nil
}

// write stores a view as the snapshot of a cluster whose only voter is the new member.
func (s *seed) write(view View, index, term uint64, address string) error {
	room := newSpace(s.tempDir(), 0, 0, slog.New(slog.DiscardHandler))
	failFast := func() bool { return true } // do not wait for disk space
	store, err := openBolt(dbPath(s.tempDir()), room, failFast, func(error) {})
	if err != nil {
		return err
	}
	if err := errors.Join(store.SetUint64([]byte(raftTermKey), term), store.Close()); err != nil {
		return err
	}
	snapshots, err := newSnapStore(filepath.Join(s.tempDir(), snapshotDir), room, func(error) {})
	if err != nil {
		return err
	}
	self := raft.Server{ID: raft.ServerID(s.id), Address: raft.ServerAddress(address), Suffrage: raft.Voter}
	sink, err := snapshots.Create(1, index, term, raft.Configuration{Servers: []raft.Server{self}}, index, nil)
	if err != nil {
		return err
	}
	if err := (&capture{view: view, index: index}).Persist(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// commit makes the seed the directory's member. It returns the directory with the old files; empty if there were none.
func (s *seed) commit(now time.Time) (aside string, err error) {
	name := "replaced-" + now.UTC().Format("20060102T150405.000")
	if err := atomicfile.WriteDurable(filepath.Join(s.tempDir(), seedAsideFile), []byte(name+"\n"), 0o600); err != nil {
		return "", err
	}
	if err := moveDurably(s.tempDir(), filepath.Join(s.dir, seedDir), s.afterStep); err != nil {
		return "", err
	}
	if err := installSeed(s.dir, s.afterStep); err != nil {
		return "", err
	}
	aside = filepath.Join(s.dir, name)
	if !exists(aside) {
		return "", nil
	}
	return aside, nil
}

// completeSeed installs a committed seed whose installation was interrupted, if there is one.
func completeSeed(dir string) error { return installSeed(dir, nil) }

func installSeed(dir string, afterStep func() error) error {
	from := filepath.Join(dir, seedDir)
	if !exists(filepath.Join(from, idFile)) {
		return os.RemoveAll(from) // there is none, or its last file has been moved
	}
	name, err := os.ReadFile(filepath.Join(from, seedAsideFile))
	if err != nil {
		return fmt.Errorf("complete the interrupted restore: %w", err)
	}
	aside := filepath.Join(dir, filepath.Base(strings.TrimSpace(string(name))))
	for _, file := range memberFiles {
		current, replacement := filepath.Join(dir, file), filepath.Join(from, file)
		isOld := exists(current) && (exists(replacement) || file == quarantineFile)
		if isOld {
			if err := moveDurably(current, filepath.Join(aside, file), afterStep); err != nil {
				return err
			}
		}
		if exists(replacement) {
			if err := moveDurably(replacement, current, afterStep); err != nil {
				return err
			}
		}
	}
	return os.RemoveAll(from)
}

func moveDurably(from, to string, afterStep func() error) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from))); err != nil {
		return err
	}
	if afterStep != nil {
		return afterStep()
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
