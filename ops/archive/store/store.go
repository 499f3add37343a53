package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
)

const (
	// maxReaders bounds the read connections, each with a cache of 2 MB. Exports and reports hold one for long, so there are enough
	// for lookups beside them.
	maxReaders = 16
	// walLimitBytes is the size to which the write-ahead log shrinks after a long read has made it grow.
	walLimitBytes = 64 << 20
)

// ErrDamaged marks errors that mean that the file cannot be trusted.
var ErrDamaged = errors.New("the history store is damaged")

// Mark says whose history a store holds, and how much of it.
type Mark struct {
	ClusterID string
	// Restore is the incarnation of the last restore that CompleteThrough takes into account; 0 if there was none.
	Restore uint64
	// CompleteThrough is the batch up to which nothing is missing.
	CompleteThrough int64
}

// Store is an open history file.
type Store struct {
	path    string
	file    fs.FileInfo
	writes  *sql.DB
	reads   *sql.DB
	mark    atomic.Pointer[Mark]
	damaged atomic.Bool
}

// Open opens or creates a store. Its cost does not depend on the size of the file.
func Open(path string) (*Store, error) {
	s := &Store{path: path}
	if err := s.open(); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, s.classify(err)), s.Close())
	}
	return s, nil
}

func (s *Store) open() (err error) {
	if s.path, err = filepath.Abs(s.path); err != nil {
		return err
	}
	if s.file, err = createPrivateFile(s.path); err != nil {
		return err
	}
	// Without secure_delete, an expired environment would stay readable in the file's free pages.
	s.writes, err = connect(s.path, "journal_mode(WAL)", "synchronous(FULL)", "secure_delete(ON)", fmt.Sprintf("journal_size_limit(%d)", walLimitBytes))
	if err != nil {
		return err
	}
	s.writes.SetMaxOpenConns(1)
	if s.reads, err = connect(s.path, "query_only(1)"); err != nil {
		return err
	}
	s.reads.SetMaxOpenConns(maxReaders)
	if err := s.createTables(); err != nil {
		return err
	}
	mark, err := readMark(s.writes.QueryRow(selectMark))
	s.mark.Store(&mark)
	return err
}

// createPrivateFile exists because SQLite would make the file readable by all, and environments hold secrets. SQLite gives its
// other files the same mode.
func createPrivateFile(path string) (fs.FileInfo, error) {
	if info, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return info, err
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := removeJournal(path); err != nil {
		return nil, err
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return nil, err
	}
	if err := errors.Join(atomicfile.SyncDir(dir), atomicfile.SyncDir(filepath.Dir(dir))); err != nil {
		return nil, err
	}
	return os.Stat(path)
}

var journalSuffixes = []string{"-wal", "-shm"}

func removeJournal(path string) error {
	for _, suffix := range journalSuffixes {
		if err := os.Remove(path + suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// SetAside renames the files of a closed store, replacing those that were set aside before, and returns the new path.
func SetAside(path string) (string, error) {
	aside := path + ".damaged"
	if err := removeJournal(aside); err != nil {
		return "", err
	}
	for _, suffix := range append([]string{""}, journalSuffixes...) {
		if err := os.Rename(path+suffix, aside+suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return aside, nil
}

// connect never creates the file: a new connection must not replace a deleted store with an empty one.
func connect(path string, pragmas ...string) (*sql.DB, error) {
	options := url.Values{"mode": {"rw"}, "_pragma": append([]string{"busy_timeout(5000)"}, pragmas...)}
	location := url.URL{Scheme: "file", Path: path, RawQuery: options.Encode()}
	return sql.Open("sqlite", location.String())
}

func (s *Store) createTables() error {
	var version int
	if err := s.writes.QueryRow("PRAGMA user_version").Scan(&version); err != nil {
		return err
	}
	if version > schemaVersion {
		return fmt.Errorf("the file has schema version %d and this program knows version %d: upgrade the controller", version, schemaVersion)
	}
	statements := environmentSchema
	if version < schemaVersion {
		statements += schema + fmt.Sprintf("PRAGMA user_version = %d;", schemaVersion)
	}
	return s.update(context.Background(), func(w *writer) error {
		_, err := w.tx.Exec(statements)
		return err
	})
}

const selectMark = "SELECT cluster_id, restore, complete_through FROM mark"

func readMark(row *sql.Row) (Mark, error) {
	var mark Mark
	err := row.Scan(&mark.ClusterID, &mark.Restore, &mark.CompleteThrough)
	return mark, err
}

// Close waits for running statements. Later calls of other methods fail.
func (s *Store) Close() error {
	var errs []error
	for _, db := range []*sql.DB{s.reads, s.writes} {
		if db != nil {
			errs = append(errs, db.Close())
		}
	}
	return errors.Join(errs...)
}

// Mark returns the mark that is on disk.
func (s *Store) Mark() Mark { return *s.mark.Load() }

// Damaged reports whether any call has failed with ErrDamaged.
func (s *Store) Damaged() bool { return s.damaged.Load() }

// Vanished reports whether the file was deleted or replaced while it was open. What is written then is not durable.
func (s *Store) Vanished() bool {
	info, err := os.Stat(s.path)
	return errors.Is(err, fs.ErrNotExist) || (err == nil && !os.SameFile(info, s.file))
}

// UnusedBytes returns the space within the file that new rows can take.
func (s *Store) UnusedBytes() (uint64, error) {
	var bytes uint64
	err := s.writes.QueryRow("SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size").Scan(&bytes)
	return bytes, s.classify(err)
}

// classify wraps ErrDamaged around the errors that show damage, and remembers them.
func (s *Store) classify(err error) error {
	if failure, ok := errors.AsType[*sqlite.Error](err); ok && showsDamage(failure.Code()) && !errors.Is(err, ErrDamaged) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if errors.Is(err, ErrDamaged) {
		s.damaged.Store(true)
	}
	return err
}

func showsDamage(code int) bool {
	primary := code & 0xff
	isUnreadable := code == sqlite3.SQLITE_IOERR_READ || code == sqlite3.SQLITE_IOERR_SHORT_READ
	return primary == sqlite3.SQLITE_CORRUPT || primary == sqlite3.SQLITE_NOTADB || isUnreadable
}

// eachRow calls visit for each row of a query's result, until visit returns false or an error.
func eachRow(rows *sql.Rows, visit func() (bool, error)) error {
	defer rows.Close()
	for rows.Next() {
		if more, err := visit(); err != nil || !more {
			return err
		}
	}
	return rows.Err()
}
