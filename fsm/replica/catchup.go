package replica

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

// A follower in hashicorp/raft v1.7.3 matches a request against its snapshot only while no entry follows the snapshot. If the answer
// to the first append after a snapshot is lost, the repeated append is refused, and the leader sends the snapshot again for ever.
// So incoming requests pass through here. What a snapshot covers is committed, and therefore equal in the log of every later leader.

var errNewTerm = errors.New("this member has not seen the term yet")

// screenRequests passes requests from the transport to hashicorp/raft until the member is closed.
func (m *Member[V]) screenRequests(from <-chan raft.RPC, to chan<- raft.RPC) {
	for {
		select {
		case <-m.stop:
			return
		case rpc := <-from:
			if m.answerItself(rpc) {
				continue
			}
			select {
			case to <- rpc:
			case <-m.stop:
				return
			}
		}
	}
}

// answerItself adapts a request to the newest snapshot, and reports whether it has been answered. Requests of deposed leaders are
// left to hashicorp/raft, which refuses them.
func (m *Member[V]) answerItself(rpc raft.RPC) bool {
	snapshot := m.snaps.last()
	switch q := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if snapshot.Index == 0 || q.PrevLogEntry > snapshot.Index || q.Term < m.raft.CurrentTerm() {
			return false
		}
		if err := skipCovered(q, snapshot); err != nil {
			m.Quarantine(err.Error())
			rpc.Respond(nil, err)
			return true
		}
	case *raft.InstallSnapshotRequest:
		term := m.raft.CurrentTerm()
		if q.Term < term || !m.covers(snapshot, q) {
			return false
		}
		_, err := io.Copy(io.Discard, rpc.Reader)
		if conflict := checkSameHistory(snapshot, q.LastLogIndex, q.LastLogTerm); conflict != nil {
			m.Quarantine(conflict.Error())
			err = conflict
		} else if q.Term > term {
			err = errNewTerm // the next heartbeat brings it
		}
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
		rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: header, Term: term, Success: err == nil}, err)
		return true
	}
	return false
}

// covers reports whether the member has everything that an offered snapshot holds. Installing it would take the state back.
func (m *Member[V]) covers(snapshot snapDescription, q *raft.InstallSnapshotRequest) bool {
	if q.LastLogIndex <= snapshot.Index {
		return true
	}
	var entry raft.Log
	return m.bolt.GetLog(q.LastLogIndex, &entry) == nil && entry.Term == q.LastLogTerm
}

// skipCovered changes a request that begins within a snapshot so that it begins right after it, with nothing left to match.
func skipCovered(q *raft.AppendEntriesRequest, snapshot snapDescription) error {
	if err := checkSameHistory(snapshot, q.PrevLogEntry, q.PrevLogTerm); err != nil {
		return err
	}
	// Entries of the follower's beyond the request may be a deposed leader's: they must not count as committed.
	q.LeaderCommitIndex = min(q.LeaderCommitIndex, q.PrevLogEntry+uint64(len(q.Entries)))
	for len(q.Entries) > 0 && q.Entries[0].Index <= snapshot.Index {
		if err := checkSameHistory(snapshot, q.Entries[0].Index, q.Entries[0].Term); err != nil {
			return err
		}
		q.Entries = q.Entries[1:]
	}
	q.PrevLogEntry, q.PrevLogTerm = 0, 0
	return nil
}

// checkSameHistory fails if an entry of the leader's cannot be among those that a snapshot covers.
func checkSameHistory(snapshot snapDescription, index, term uint64) error {
	switch {
	case index > snapshot.Index:
		return nil
	case index < snapshot.Index && term <= snapshot.Term:
		return nil
	case term == snapshot.Term:
		return nil
	}
	return fmt.Errorf("the leader lacks entries that this controller has applied (it has entry %d in term %d, the local snapshot ends with "+
		"entry %d in term %d): the other controllers were rolled back, probably to an old copy of a disk, and this one has the lost history",
		index, term, snapshot.Index, snapshot.Term)
}
