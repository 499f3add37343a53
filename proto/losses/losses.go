// Package losses is the arithmetic of a training's losses, which the state stores as integers: millionths, and for a small loss
// what their rounding has left out. The state machine uses only Join, which needs no floating point.
//
// It is not meant for other programs.
package losses

import (
	"cmp"
	"math"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxLoss has millionths that fit into 64 bits.
	maxLoss = 1e12
	// smallLoss is the least whose millionths have five digits. Larger ones need no more, which keeps their samples short.
	smallLoss = 0.01
	// leastRisePercent is above the noise between the steps of most trainings.
	leastRisePercent = 25
)

// Split returns a loss in millionths, and the rest in units of 1e-15. The millionths are nil if the loss is nil or not finite.
func Split(loss *float64) (micros *int64, femtos int32) {
	if loss == nil || math.IsNaN(*loss) || math.IsInf(*loss, 0) {
		return nil, 0
	}
	exact := max(-maxLoss, min(*loss, maxLoss)) * 1e6
	if math.Abs(*loss) < smallLoss {
		femtos = int32(math.Round((exact - math.Round(exact)) * 1e9))
	}
	return new(int64(math.Round(exact))), femtos
}

// Value is the inverse of Split.
func Value(micros int64, femtos int32) float64 { return float64(micros)/1e6 + float64(femtos)/1e15 }

// RisePercent returns by how much a loss is above the one before it; 0 if that is no more than noise.
func RisePercent(before, loss float64) uint32 {
	if before <= 0 || loss < before*(100+leastRisePercent)/100 { // A loss around or below 0 has no scale.
		return 0
	}
	return uint32(min(100*(loss-before)/before, math.MaxUint32))
}

// A Series follows the losses of one training. The zero value is ready to use.
type Series struct {
	step uint64
	last float64
}

// Next returns the range of a single loss, with its rise; nil if the loss is nil or not finite. Only a later step can have a rise:
// the same step is another rank's, and an earlier one begins another training.
func (s *Series) Next(step uint64, loss *float64) *apiv1.LossRange {
	micros, femtos := Split(loss)
	if micros == nil {
		return nil
	}
	r := &apiv1.LossRange{LowestMicros: *micros, LowestFemtos: femtos, HighestMicros: *micros, HighestFemtos: femtos, HighestStep: step}
	if percent := RisePercent(s.last, *loss); percent > 0 && step > s.step {
		r.Rise = &apiv1.LossRise{Step: step, Percent: percent, LossMicros: *micros, LossFemtos: femtos}
	}
	if step != s.step {
		s.step, s.last = step, *loss
	}
	return r
}

// Join returns a range that covers two others, which may be nil. It changes neither, and returns a itself if that covers b.
func Join(a, b *apiv1.LossRange) *apiv1.LossRange {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	low, high, steep := a, a, a
	if cmp.Or(cmp.Compare(b.LowestMicros, a.LowestMicros), cmp.Compare(b.LowestFemtos, a.LowestFemtos)) < 0 {
		low = b
	}
	if cmp.Or(cmp.Compare(b.HighestMicros, a.HighestMicros), cmp.Compare(b.HighestFemtos, a.HighestFemtos)) > 0 {
		high = b
	}
	if b.Rise.GetPercent() > a.Rise.GetPercent() {
		steep = b
	}
	if low == a && high == a && steep == a {
		return a
	}
	return &apiv1.LossRange{
		LowestMicros: low.LowestMicros, LowestFemtos: low.LowestFemtos,
		HighestMicros: high.HighestMicros, HighestFemtos: high.HighestFemtos, HighestStep: high.HighestStep, Rise: steep.Rise,
	}
}
