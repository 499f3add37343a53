//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted: run `make test-planted`.

package server

import (
	"testing"
)

func TestPlantedBugOfAnsweringBelowIsNoticed(t *testing.T) {
	c := newCluster(t, 2, Faults{AnswerBelowSeen: true})
	a := c.syncer("n1", c.members[1])
	a.settle()
	c.members[1].lag(true)
	submitOne(t, c.user(1000, "alice", c.members[0]), "a")
	a.seen = c.members[0].View().Revision()
	if _, err := a.service.Sync(t.Context(), a.request(10)); err != nil {
		t.Errorf("the planted bug is not there, so TestControllerBelowWhatTheAgentHasSeenRefuses proves nothing: %v", err)
	}
}

func TestPlantedBugOfGrantingEarlyIsNoticed(t *testing.T) {
	if granted := grantedWhileLagging(t, Faults{GrantUncommitted: true}); granted <= 1 {
		t.Errorf("granted up to sequence %d", granted)
	}
}
