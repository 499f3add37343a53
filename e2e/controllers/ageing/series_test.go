package ageing

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"
	"text/tabwriter"
	"time"
)

// tolerancePercent is the growth that any series may show.
const tolerancePercent = 5

// levelsOff judges samples that were taken at equal intervals after the warm-up. The median of their last third may exceed the ninth
// decile of their first third by tolerancePercent and slack. Bursts and sawtooth patterns therefore pass, and steady growth does not.
func levelsOff(samples []int64, slack int64) (early, late int64, ok bool) {
	third := len(samples) / 3
	early = slices.Sorted(slices.Values(samples[:third]))[(third-1)*9/10]
	late = slices.Sorted(slices.Values(samples[len(samples)-third:]))[third/2]
	return early, late, late <= early+early*tolerancePercent/100+slack
}

// minSamples gives each third of a judged series three samples.
const minSamples = 9

// gauge says how a quantity is judged.
type gauge struct {
	// warmUp is how long the quantity may grow.
	warmUp time.Duration
	// slack is the growth that does not count, in the quantity's unit.
	slack int64
	// growsByDesign quantities are only reported.
	growsByDesign bool
}

type series struct {
	gauge
	peak int64
	// settled has the samples from after the warm-up.
	settled []int64
}

// measurements has a series for each quantity, by name.
type measurements map[string]*series

func (m measurements) add(name string, g gauge, elapsed time.Duration, value int64) {
	if m[name] == nil {
		m[name] = &series{gauge: g}
	}
	s := m[name]
	s.peak = max(s.peak, value)
	if elapsed >= g.warmUp {
		s.settled = append(s.settled, value)
	}
}

// requireUsed fails the test if the workload has never filled a quantity.
func (m measurements) requireUsed(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if m[name] == nil || m[name].peak == 0 {
			t.Errorf("%s was always 0: the workload does not exercise it", name)
		}
	}
}

// judge prints a table of the quantities that were ever above 0, and fails the test for each that grows.
func (m measurements) judge(t *testing.T) {
	t.Helper()
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "quantity\tpeak\tearly\tlate\tverdict")
	for _, name := range slices.Sorted(maps.Keys(m)) {
		s := m[name]
		if s.peak == 0 {
			continue
		}
		if len(s.settled) < minSamples {
			fmt.Fprintf(table, "%s\t%d\t\t\tnot judged: the warm-up takes %v\n", name, s.peak, s.warmUp)
			continue
		}
		early, late, ok := levelsOff(s.settled, s.slack)
		verdict := "levels off"
		if s.growsByDesign {
			verdict = "grows by design"
		} else if !ok {
			verdict = "GROWS"
			t.Errorf("%s grows from %d to %d after its warm-up of %v", name, early, late, s.warmUp)
		}
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%s\n", name, s.peak, early, late, verdict)
	}
	check(t, table.Flush())
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func skipUnlessAsked(t *testing.T) {
	t.Helper()
	if os.Getenv("MUSTER_TEST_AGEING") == "" {
		t.Skip("takes minutes; `make ageing` runs it")
	}
}

func TestTheRuleTellsLeaksFromNoise(t *testing.T) {
	burstAt := func(i, at int64) int64 {
		if i == at {
			return 100_000
		}
		return 0
	}
	for _, c := range []struct {
		name  string
		value func(i int64) int64
		want  bool
	}{
		{"empty", func(int64) int64 { return 0 }, true},
		{"constant", func(int64) int64 { return 1000 }, true},
		{"shrinking", func(i int64) int64 { return 1000 - 10*i }, true},
		{"sawtooth", func(i int64) int64 { return 1000 + 200*(i%13) }, true},
		{"late burst", func(i int64) int64 { return 1000 + burstAt(i, 59) }, true},
		{"growth within the slack", func(i int64) int64 { return i / 10 }, true},
		{"leak from nothing", func(i int64) int64 { return i }, false},
		{"slow leak", func(i int64) int64 { return 1000 + 3*i }, false},
		{"leak under a sawtooth", func(i int64) int64 { return 1000 + 50*(i%13) + 20*i }, false},
		{"leak after an early burst", func(i int64) int64 { return 1000 + 10*i + burstAt(i, 3) }, false},
		{"leak that begins halfway", func(i int64) int64 { return 1000 + 10*max(0, i-30) }, false},
	} {
		var samples []int64
		for i := range int64(60) {
			samples = append(samples, c.value(i))
		}
		if early, late, ok := levelsOff(samples, 10); ok != c.want {
			t.Errorf("%s: levels off is %t, from %d to %d", c.name, ok, early, late)
		}
	}
}
