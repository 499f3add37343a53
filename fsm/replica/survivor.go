package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/muster-hpc/muster/fsm"
)

// ErrNoState means that a data directory has never belonged to a cluster.
var ErrNoState = errors.New("the data directory holds no cluster state")

// LogPosition is the index and term of a log entry.
type LogPosition struct{ Index, Term uint64 }

// String returns TERM:INDEX.
func (p LogPosition) String() string { return fmt.Sprintf("%d:%d", p.Term, p.Index) }

// IsAheadOf compares the ends of two logs as an election does.
func (p LogPosition) IsAheadOf(other LogPosition) bool {
	return p.Term > other.Term || (p.Term == other.Term && p.Index > other.Index)
}

// Survivor is what the files of a stopped member hold.
type Survivor struct {
	// ID is the member's id.
	ID string
	// Machine has the newest snapshot and every entry after it, committed or not: the files do not say which were.
	Machine *fsm.Machine
	// Servers are the members of the newest configuration.
	Servers []Server
	// Last is the end of the log.
	Last LogPosition
	// SnapshotIndex is the last entry that the files prove to be committed.
	SnapshotIndex uint64
}

// Level returns the feature level of the survivor's state.
func (s *Survivor) Level() uint32 { return s.Machine.Publish().Level() }

// MemberID returns the id with which the member in a data directory would start; empty if it has none that can be read.
func MemberID(dir string) string {
	if id, err := readID(filepath.Join(dir, seedDir)); err == nil {
		return id
	}
	id, _ := readID(dir)
	return id
}

// ReadSurvivor verifies and reads the files of a member that is not running. Unlike hashicorp/raft's RecoverCluster it changes
// nothing, and does not fall back to an older snapshot. Errors: ErrNoState, ErrDamaged, ErrQuarantined.
func ReadSurvivor(dir string) (*Survivor, error) {
	s, err := readSurvivorBefore(dir, math.MaxUint64)
	if err == nil && !s.Machine.Publish().Bootstrapped() {
		return nil, fmt.Errorf("%s: %w", dir, ErrNoState)
	}
	return s, err
}

// readSurvivorBefore applies only the entries below an index.
func readSurvivorBefore(dir string, end uint64) (*Survivor, error) {
	return readSurvivorUntil(dir, func(_ *Survivor, next uint64) bool { return next >= end })
}

// readSurvivorUntil asks isDone before each entry.
func readSurvivorUntil(dir string, isDone func(s *Survivor, next uint64) bool) (*Survivor, error) {
	if err := completeSeed(dir); err != nil {
		return nil, err
	}
	id, err := readID(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dir, ErrNoState)
	}
	if err != nil {
		return nil, err
	}
	if reason, err := readQuarantine(dir); err != nil {
		return nil, err
	} else if reason != "" {
		return nil, fmt.Errorf("%w: %s", ErrQuarantined, reason)
	}
	if err := checkInChild(dir); err != nil {
		return nil, err
	}
	s := &Survivor{ID: id, Machine: fsm.New()}
	if err := s.readSnapshot(dir); err != nil {
		return nil, err
	}
	if err := guard(func() error { return s.replayLog(dir, isDone) }); err != nil {
		return nil, fmt.Errorf("replay %s: %w", dbPath(dir), err)
	}
	return s, nil
}

func (s *Survivor) readSnapshot(dir string) error {
	store := &snapStore{dir: filepath.Join(dir, snapshotDir), onFail: func(error) {}}
	all, err := store.List()
	if err != nil || len(all) == 0 {
		return err
	}
	meta, state, err := store.Open(all[0].ID)
	if err != nil {
		return err
	}
	defer state.Close()
	if err := newMachine[*fsm.View](s.Machine, nil, nil).restore(state); err != nil {
		return fmt.Errorf("read snapshot %s: %w", meta.ID, err)
	}
	s.SnapshotIndex, s.Last = meta.Index, LogPosition{Index: meta.Index, Term: meta.Term}
	s.setServers(meta.Configuration)
	return nil
}

func (s *Survivor) replayLog(dir string, isDone func(s *Survivor, next uint64) bool) error {
	db, err := openDB(dbPath(dir), true)
	if err != nil {
		return err
	}
	defer db.Close()
	log, err := readMeta(db)
	if err != nil {
		return err
	}
	for index := max(log.first, s.SnapshotIndex, 1); index <= log.last && !isDone(s, index); index++ {
		var entry raft.Log
		if _, err := readEntry(db, index, &entry); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
		if index == s.SnapshotIndex {
			if entry.Term != s.Last.Term {
				return nil // a snapshot from the leader replaced this log; see dropCovered
			}
			continue
		}
		switch entry.Type {
		case raft.LogCommand:
			if stop, stops := errors.AsType[*stopError](s.apply(&entry)); stops {
				return stop.withRemedy(dir)
			}
		case raft.LogConfiguration:
			s.setServers(raft.DecodeConfiguration(entry.Data))
		}
		s.Last = LogPosition{Index: entry.Index, Term: entry.Term}
	}
	return nil
}

// apply applies and publishes one entry. The error is a *stopError.
func (s *Survivor) apply(entry *raft.Log) (err error) {
	defer stopOnPanic(entry, &err)
	if _, err := s.Machine.Apply(entry.Index, entry.Term, entry.Data); err != nil {
		return &stopError{entry: entry, cause: err}
	}
	s.Machine.Publish()
	return nil
}

func (s *Survivor) setServers(c raft.Configuration) {
	s.Servers = nil
	for _, server := range c.Servers {
		s.Servers = append(s.Servers, Server{ID: string(server.ID), Address: string(server.Address), Voter: server.Suffrage == raft.Voter, LastContact: -1})
	}
}

// LastEntry returns the end of this member's log.
func (m *Member[V]) LastEntry() LogPosition {
	last := LogPosition{Index: m.raft.LastIndex()}
	if m.bolt == nil {
		return last
	}
	var entry raft.Log
	if m.bolt.GetLog(last.Index, &entry) == nil {
		last.Term = entry.Term
	} else {
		last.Term = m.snaps.last().Term
	}
	return last
}
