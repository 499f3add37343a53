package eviction

import (
	"testing"
	"time"
)

func TestTheDeadlineOfADrainLiesInsideTheGracePeriod(t *testing.T) {
	for remaining, want := range map[time.Duration]uint32{0: 1, MinGracePeriod: 3, 30 * time.Second: 20, 2 * time.Minute: 85, time.Hour: 3565} {
		if got := noticeSeconds(remaining); got != want {
			t.Errorf("with %v left, jobs get %d s; want %d", remaining, got, want)
		}
	}
}
