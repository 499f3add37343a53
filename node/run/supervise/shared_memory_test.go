package supervise

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyARecentKillForMemoryExplainsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kills atomic.Uint64
		kills.Store(5)
		w := watchKills(kills.Load)
		defer w.stop()
		expect := func(after time.Duration, want bool, when string) {
			if time.Sleep(after); w.hasSeenKill() != want {
				t.Errorf("%s, the answer is not %v", when, want)
			}
		}
		expect(time.Hour+59*time.Second, false, "with kills only before the step")
		kills.Add(1)
		expect(45*time.Second, true, "45 s after a kill")
		expect(2*time.Minute, false, "long after it")
	})
}
