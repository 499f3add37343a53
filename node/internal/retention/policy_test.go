package retention

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestEachLimitRemovesTheOldestItems(t *testing.T) {
	items := []Item{{3 * time.Minute, 100}, {2 * time.Minute, 10}, {time.Minute, 1}}
	for _, c := range []struct {
		limits Limits
		want   int
	}{
		{Limits{time.Hour, 3, 111}, 0},
		{Limits{time.Hour, 2, 111}, 1},
		{Limits{time.Hour, 3, 10}, 2},
		{Limits{2 * time.Minute, 3, 111}, 2},
		{Limits{time.Hour, 3, 0}, 3},
	} {
		if got := New(c.limits, nil).Excess(items); got != c.want {
			t.Errorf("%+v removes %d items, want %d", c.limits, got, c.want)
		}
	}
}

func TestASweepIsDueAtIntervalsAndAfterGrowth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notified := make(chan struct{}, 10)
		p := New(Limits{time.Hour, 100, 1 << 30}, func() { notified <- struct{}{} })
		defer p.Stop()
		if p.IsDue(109) || !p.IsDue(110) {
			t.Error("the first sweep is not due at a tenth above the limit")
		}
		p.Swept(500) // all live
		if p.IsDue(509) || !p.IsDue(510) {
			t.Error("live items above the limit do not move the threshold")
		}
		for _, left := range []int{1, 0} {
			<-notified
			if !p.IsDue(1) {
				t.Fatal("no sweep is due after the interval")
			}
			p.Swept(left)
		}
		time.Sleep(10 * sweepInterval)
		if len(notified) > 0 {
			t.Error("an empty node is woken")
		}
	})
}
