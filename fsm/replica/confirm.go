package replica

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// heartbeatPatience is how long a read waits for heartbeats before it commits a barrier, which reports a lost quorum properly.
const heartbeatPatience = 50 * time.Millisecond

// leaderCheck confirms leadership for reads without writing to the log, as section 6.4 of the Raft dissertation describes.
// Only runBarriers uses it.
type leaderCheck struct {
	// barrierTerm and barrierIndex are those of the last barrier that this member has committed and applied.
	barrierTerm, barrierIndex uint64
	// asked has the voters whose heartbeat is still on its way, so that a silent one holds a single connection.
	asked sync.Map
}

// isLogApplied reports whether this member leads in a term of which it has applied an entry, and has applied its whole log. Its state
// then has everything that was committed up to that term, and its configuration is committed.
func (m *Member[V]) isLogApplied(check *leaderCheck) bool {
	last := m.raft.LastIndex()
	isApplied := last == check.barrierIndex || last == m.Applied()
	return isApplied && m.leads() && m.raft.CurrentTerm() == check.barrierTerm
}

// isTermCurrent reports whether a quorum accepts heartbeats of the barrier's term that were sent after the call began. No later
// leader had been elected by then.
func (m *Member[V]) isTermCurrent(check *leaderCheck) bool {
	servers := m.raft.GetConfiguration().Configuration().Servers
	answers := make(chan bool, len(servers))
	term := check.barrierTerm
	voters, accepted, outstanding := 0, 0, 0
	for _, server := range servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(server.ID) == m.id {
			accepted++
			continue
		}
		if _, busy := check.asked.LoadOrStore(server.ID, nil); busy {
			continue
		}
		outstanding++
		m.wg.Go(func() {
			ok := m.sendHeartbeat(server, term)
			check.asked.Delete(server.ID)
			answers <- ok
		})
	}
	quorum := voters/2 + 1
	timer := time.NewTimer(heartbeatPatience)
	defer timer.Stop()
	for ; accepted < quorum && accepted+outstanding >= quorum; outstanding-- {
		select {
		case ok := <-answers:
			if ok {
				accepted++
			}
		case <-timer.C:
			return false
		}
	}
	return accepted >= quorum
}

// sendHeartbeat sends what hashicorp/raft sends as a heartbeat, and reports whether the peer is still in the term.
func (m *Member[V]) sendHeartbeat(peer raft.Server, term uint64) bool {
	address := m.gate.EncodePeer(raft.ServerID(m.id), m.gate.LocalAddr())
	request := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(m.id), Addr: address},
		Term:      term,
	}
	var response raft.AppendEntriesResponse
	err := m.gate.AppendEntries(peer.ID, peer.Address, request, &response)
	return err == nil && response.Success && response.Term == term
}
