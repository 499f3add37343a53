//go:build planted

// These tests need the overlay of e2e/controllers/chaos/planted: run `make test-planted`.

package replica

import (
	"testing"
)

func TestThePlantedBugOfReadingThroughVerifyLeaderIsCaught(t *testing.T) {
	linearizable, err := staleRead(t, Faults{ReadThroughVerifyLeader: true})
	if linearizable {
		t.Fatalf("the schedule that makes VerifyLeader confirm a deposed leader no longer does (%v): TestADeposedLeaderAnswersNoRead proves nothing", err)
	}
}
