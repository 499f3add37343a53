package serve

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// readingHost has one step, which ends with its input.
type readingHost struct {
	Host
	isOver, isDeleted atomic.Bool
}

func (h *readingHost) Step(_, _, _ uint32) (Step, bool) {
	return Step{Over: h.isOver.Load()}, !h.isDeleted.Load()
}

func (h *readingHost) Input(context.Context, uint32, uint32, uint32, uint64, []byte, bool) (uint64, error) {
	h.isOver.Store(true)
	return 0, nil
}

func TestACutOfTheInputIsRememberedAsLongAsItsStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, key := new(readingHost), stepKey{job: 1}
		l := &launchers{host: host, of: map[stepKey]*launcher{}}
		l.attach(key)(false)
		time.Sleep(10 * launcherGone)
		if !host.isOver.Load() || !l.refusesInput(key) {
			t.Error("a launcher that returns late is not told of the cut")
		}
		host.isDeleted.Store(true)
		time.Sleep(2 * launcherGone)
		if l.refusesInput(key) {
			t.Error("the record outlives its step")
		}
	})
}
