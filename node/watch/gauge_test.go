package watch

import (
	"context"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/node/watch/worksigns"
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

// noisyMeter stands still, except in a share of its samples, and in one of every period.
type noisyMeter struct {
	random         *rand.Rand
	strayShare     float64
	period, number int
}

func (*noisyMeter) NoteProgress(context.Context, time.Time) {}

func (m *noisyMeter) Sample(context.Context) worksigns.Finding {
	m.number++
	if m.random.Float64() < m.strayShare || m.period > 0 && m.number%m.period == 0 {
		return worksigns.Finding{Verdict: worksigns.Working}
	}
	return worksigns.Finding{Verdict: worksigns.Still}
}

func TestStraySamplesOfAWideJobHideNoHangButAWorkingRankDoes(t *testing.T) {
	const nodes, neededS = 2048, 308
	for name, c := range map[string]struct {
		forgives bool
		// period is that of the first node's work, in samples.
		period      int
		standsStill bool
	}{
		"noise": {true, 0, true}, "noise that counts": {false, 0, false}, "a rank works every four minutes": {true, 24, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(1, 2))
			gauges := make([]*gauge, nodes)
			for i := range gauges { // Some node has a stray sample about every 20 s.
				gauges[i] = newGauge(&noisyMeter{random: random, strayShare: 0.00025})
				gauges[i].forgivesStrays = c.forgives
			}
			gauges[0].meter.(*noisyMeter).period = c.period
			hasStoodStill := false
			for sample := range 90 {
				time.Sleep(worksigns.Interval)
				leastS := uint32(math.MaxUint32)
				for _, g := range gauges {
					g.sample(t.Context())
					leastS = min(leastS, g.describe().StillS)
				}
				// The first piece of work cannot be told from noise, but no verdict comes before the limit anyway.
				hasStoodStill = hasStoodStill || leastS >= neededS && sample >= 47
			}
			if hasStoodStill != c.standsStill {
				t.Errorf("%s: all nodes have stood still: %v", name, hasStoodStill)
			}
		})
	}
}

type spinningMeter struct{ fixedMeter }

func (*spinningMeter) Sample(context.Context) worksigns.Finding {
	return worksigns.Finding{Verdict: worksigns.Still, DeviceWaiters: []int{7}}
}

func TestOnlyARankThatSpinsInThisSilenceWaitsForItsDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGauge(&spinningMeter{})
		go g.run(t.Context())
		g.read()
		if !g.waitsForDevice(7) || g.waitsForDevice(8) {
			t.Error("the sample's waiters are not those of the gauge")
		}
		g.noteSign(time.Now())
		if synctest.Wait(); g.waitsForDevice(7) {
			t.Error("a wait has outlasted a step")
		}
	})
}
