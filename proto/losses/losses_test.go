package losses

import (
	"fmt"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestALossKeepsItsDigits(t *testing.T) {
	for _, loss := range []float64{2e-7, -3.25e-9, 1.23456e-5, 0.00999, 2.5, 0, -1e9} {
		micros, femtos := Split(&loss)
		if got := Value(*micros, femtos); fmt.Sprintf("%.6g", got) != fmt.Sprintf("%.6g", loss) {
			t.Errorf("%g became %g", loss, got)
		}
	}
}

func TestARiseIsFoundBelowTheFirstLossesButNotInNoise(t *testing.T) {
	for want, series := range map[uint64][]float64{
		4: {10.2, 5, 2.5, 9, 2.4, 3.5},
		3: {3e-7, 1e-7, 2e-7},
		0: {2, 2.001, 2, 2.3, -0.1, 0.1},
	} {
		var s Series
		var all *apiv1.LossRange
		for step, loss := range series {
			all = Join(all, s.Next(uint64(step+1), &loss))
		}
		if got := all.Rise.GetStep(); got != want {
			t.Errorf("%v rises most at %d, want %d", series, got, want)
		}
	}
}

func TestAnotherRankOrTrainingIsNoRise(t *testing.T) {
	var s Series
	for _, line := range []struct {
		step uint64
		loss float64
	}{{7, 3}, {7, 1}, {8, 3}, {8, 9}, {1, 10}, {2, 10}} {
		if rise := s.Next(line.step, &line.loss).Rise; rise != nil {
			t.Errorf("%v is taken for the rise %v", line, rise)
		}
	}
}
