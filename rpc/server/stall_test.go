package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// troublesAt returns the troubles that one controller lists, each after its member's name.
func (c *cluster) troublesAt(t *testing.T, at *fakeReplica) string {
	t.Helper()
	stale := &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE}
	answer, err := c.user(0, "root", at).Cluster().GetCluster(t.Context(), &apiv1.GetClusterRequest{Read: stale})
	if err != nil {
		t.Fatal(err)
	}
	var troubles []string
	for _, member := range answer.Members {
		for _, trouble := range member.Troubles {
			troubles = append(troubles, member.Name+": "+trouble)
		}
	}
	return strings.Join(troubles, "; ")
}

func TestAFollowerWhoseDiskHangsIsUnreadyAndShownByEveryController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 3)
		follower := c.members[1]
		const stall = "stalled: a write to its disk has not finished for 7s"
		for age, want := range map[time.Duration]string{2 * time.Second: "", 7 * time.Second: stall} {
			follower.writeAge.Store(int64(age))
			if got := follower.server.unready(); got != want {
				t.Errorf("after %v it is unready for %q", age, got)
			}
			for _, at := range c.members {
				if got := c.troublesAt(t, at); strings.Contains(got, "c2: "+stall) != (want != "") {
					t.Errorf("after %v %s lists %q", age, at.name, got)
				}
			}
		}
		follower.writeAge.Store(int64(time.Minute))
		c.members[2].Quarantine("a test says so")
		if said := c.members[0].server.core.ExplainLostQuorum(t.Context()); !strings.Contains(said, "1 of 3") {
			t.Errorf("a stalled member counts towards the quorum: %q", said)
		}
	})
}

func TestAFollowerThatMissesASingleEntryForSecondsIsStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 3)
		follower := c.members[1]
		follower.lag(true)
		c.join("n1")
		for deadline := time.Now().Add(time.Minute); !strings.Contains(c.troublesAt(t, c.members[0]), "c2: stalled: it has applied none"); {
			if time.Now().After(deadline) {
				t.Fatal("the follower is not shown as stalled")
			}
			time.Sleep(250 * time.Millisecond)
		}
		follower.lag(false)
		if reason := follower.server.unready(); reason != "" {
			t.Errorf("after catching up it is unready: %s", reason)
		}
	})
}
