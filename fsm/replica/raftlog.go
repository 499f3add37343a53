package replica

import (
	"errors"

	"github.com/hashicorp/raft"
)

// raftLog is the log as hashicorp/raft sees it. It relies on the LogStore interface only, not on who calls it.
type raftLog struct {
	*boltStore
	snaps *snapStore
	// isolate stops, before it returns, everything through which an entry could have an effect: sending and applying.
	isolate func(cause error)
}

// GetLog never fails for an entry that should be there, because hashicorp/raft panics on that in some places. The member is
// quarantined by then. It is cut off first, and the caller gets an empty entry that is neither sent nor applied.
func (s raftLog) GetLog(index uint64, l *raft.Log) error {
	err := s.boltStore.GetLog(index, l)
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	s.isolate(err)
	*l = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// DeleteRange keeps the entries that follow the newest snapshot when the entries before it go. After installing a snapshot
// hashicorp/raft deletes the whole log but remembers its last index, and would refuse every entry up to that index as unreadable.
// Kept entries that differ from the leader's are replaced in the usual way.
func (s raftLog) DeleteRange(lo, hi uint64) error {
	return deleteKeepingTail(s.boltStore, s.snaps.last().Index, lo, hi)
}

func deleteKeepingTail(log raft.LogStore, snapshotIndex, lo, hi uint64) error {
	if lo <= snapshotIndex {
		hi = min(hi, snapshotIndex)
	}
	return log.DeleteRange(lo, hi)
}

// isolate cuts a member whose log cannot be read off from its peers and its state machine, for good.
func (m *Member[V]) isolate(cause error) {
	m.isolateOnce.Do(func() {
		m.gate.shut.Add(1)
		m.fsm.stopped.Store(&cause)
		m.storeFailed(cause)
	})
}
