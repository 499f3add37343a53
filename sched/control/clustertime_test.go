package control

import (
	"testing"
	"time"
)

func TestWithoutAMajorityAColdControllerTakesTheEarliestPossibleClock(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	ahead, unset, stateTime := now.Add(8*time.Hour), time.Unix(0, 0), now.Add(-time.Hour)
	var votes timeVotes
	expect := func(want, held time.Time, clocks ...time.Time) {
		t.Helper()
		if got, ok := votes.count(clocks, 3, held, stateTime); !ok || !got.Equal(want) {
			t.Errorf("the clocks %v give %v, %t", clocks, got, ok)
		}
	}
	expect(now, ahead, ahead, now)
	expect(now, unset, unset, now)

	expect(now, now, now, now, ahead)
	expect(now, now, now.Add(-time.Minute), now) // What a majority has confirmed stands.
}
