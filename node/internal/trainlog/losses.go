package trainlog

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// RangeOf returns the range of a single loss; nil if that is nil or not finite.
func RangeOf(step uint64, loss *float64) *apiv1.LossRange {
	micros := ToMicros(loss)
	if micros == nil {
		return nil
	}
	return &apiv1.LossRange{LowestMicros: *micros, HighestMicros: *micros, HighestStep: step}
}

// JoinLosses returns a range that covers two others, which may be nil. It changes neither.
func JoinLosses(a, b *apiv1.LossRange) *apiv1.LossRange {
	if a == nil || b != nil && b.HighestMicros > a.HighestMicros {
		a, b = b, a
	}
	if b == nil || a.LowestMicros <= b.LowestMicros {
		return a
	}
	return &apiv1.LossRange{LowestMicros: b.LowestMicros, HighestMicros: a.HighestMicros, HighestStep: a.HighestStep}
}
