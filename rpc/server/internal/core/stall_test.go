package core

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestAnIndexThatIsAlwaysBehindButAdvancesHasNoStandstill(t *testing.T) {
	var s standstill
	for second := range uint64(60) {
		if waited := s.observe(second/3, 1000+second, time.Unix(int64(second), 0)); waited >= stallAfter {
			t.Fatalf("a standstill of %v after %d s", waited, second)
		}
	}
}

// leaderOfThree is the leader c1. stored has the last index of c1, c2 and c3.
type leaderOfThree struct {
	Replica
	stored [3]uint64
}

func (*leaderOfThree) ID() string             { return "c1" }
func (*leaderOfThree) Quarantined() string    { return "" }
func (*leaderOfThree) View() *fsm.View        { return fsm.New().Publish() }
func (*leaderOfThree) Leader() replica.Leader { return replica.Leader{ID: "c1", IsSelf: true} }

func (l *leaderOfThree) Servers() (servers []replica.Server) {
	for i, name := range []string{"c1", "c2", "c3"} {
		servers = append(servers, replica.Server{ID: name, Address: name, Voter: true, LastIndex: l.stored[i]})
	}
	return servers
}

func TestALeaderWhoseEntriesNoQuorumStoresHasNoQuorum(t *testing.T) {
	for stored, isStalled := range map[[3]uint64]bool{{9, 9, 9}: false, {9, 2, 9}: false, {9, 2, 8}: true} {
		synctest.Test(t, func(t *testing.T) {
			c := New(Config{Replica: &leaderOfThree{stored: stored}})
			if stall := c.ExplainStall(); stall != "" {
				t.Errorf("%v: at once %s", stored, stall)
			}
			time.Sleep(stallAfter)
			stall, refusal := c.ExplainStall(), c.withoutQuorum()
			if strings.Contains(stall, "missing on c2, c3") != isStalled || (errdetail.Reason(refusal) == rpc.ReasonNoQuorum) != isStalled {
				t.Errorf("%v: stall %q, refusal %v", stored, stall, refusal)
			}
		})
	}
}
