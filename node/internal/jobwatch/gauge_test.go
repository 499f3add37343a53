package jobwatch

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/node/internal/worksigns"
)

type fixedMeter struct{ verdict, samples atomic.Int64 }

func (*fixedMeter) NoteProgress(context.Context, time.Time) {}

func (m *fixedMeter) Sample(context.Context) worksigns.Finding {
	m.samples.Add(1)
	return worksigns.Finding{Verdict: worksigns.Verdict(m.verdict.Load())}
}

func TestAStandstillCountsOnlyWhileItIsMeasuredWithoutABreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fixedMeter{}
		g := newGauge(m)
		go g.run(t.Context())
		expect := func(verdict worksigns.Verdict, lasts time.Duration, wantS uint32) {
			t.Helper()
			m.verdict.Store(int64(verdict))
			time.Sleep(lasts)
			if got := g.read().StillS; got != wantS {
				t.Errorf("after %v of %v: still for %d s, want %d", lasts, verdict, got, wantS)
			}
		}
		g.setMeasuring(true)
		expect(worksigns.Still, 65*time.Second, 60)
		for _, verdict := range []worksigns.Verdict{worksigns.Working, worksigns.Unknown} {
			expect(verdict, 10*time.Second, 0)
			expect(worksigns.Still, 20*time.Second, 20)
		}
		g.hasBarAdvanced.Store(true)
		expect(worksigns.Still, 20*time.Second, 10)
		g.noteSign(time.Now())
		expect(worksigns.Still, time.Second, 0)

		g.setMeasuring(false)
		m.samples.Store(0)
		if time.Sleep(time.Hour); m.samples.Load() > 0 {
			t.Error("a job that trains is sampled")
		}
		g.setMeasuring(true)
		expect(worksigns.Still, 15*time.Second, 10)
		if expect(worksigns.Working, time.Hour, 0); m.samples.Load() > 100 {
			t.Errorf("%d samples in an hour of work", m.samples.Load())
		}
	})
}
