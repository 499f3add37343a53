package replica

import (
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// stallingTransport lets the first requests to take over hang, and then loses them.
type stallingTransport struct {
	raftTransport
	stall      time.Duration
	stallsLeft atomic.Int32
}

func (s *stallingTransport) TimeoutNow(id raft.ServerID, address raft.ServerAddress, request *raft.TimeoutNowRequest, answer *raft.TimeoutNowResponse) error {
	if s.stallsLeft.Add(-1) < 0 {
		return s.raftTransport.TimeoutNow(id, address, request, answer)
	}
	time.Sleep(s.stall)
	return errors.New("the request was lost")
}

func leaderWithStallingSuccessor(t *testing.T, stalls int32) (leader, successor *member) {
	leader = openTest(t, testConfig(t, filepath.Join(t.TempDir(), "leader")))
	transport := &stallingTransport{raftTransport: leader.gate.raftTransport, stall: leader.cfg.Profile.Election * 5 / 4}
	transport.stallsLeft.Store(stalls)
	leader.gate.raftTransport = transport
	if err := leader.Bootstrap(bootstrapCommand()); err != nil {
		t.Fatal(err)
	}
	successor = openTest(t, testConfig(t, filepath.Join(t.TempDir(), "successor")))
	addVoter(t, leader, successor)
	return leader, successor
}

func TestATransferOutlastsAShortStallOfTheSuccessor(t *testing.T) {
	leader, successor := leaderWithStallingSuccessor(t, 1)
	if err := leader.Transfer(t.Context(), successor.ID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the successor leads", func() bool { return successor.Leader().IsSelf })
}

func TestATransferGivesUpOnASuccessorThatStaysStalled(t *testing.T) {
	leader, successor := leaderWithStallingSuccessor(t, 1000)
	mustContain(t, leader.Transfer(t.Context(), successor.ID()), "did not take over", "try again")
	propose(t, "afterwards", leader, successor)
}
