package sched

import "testing"

// BenchmarkQuestion is what one question costs besides the copy of the state: on the side of the planner only Memory.
func BenchmarkQuestion(b *testing.B) {
	v := settle(busy(10_000))
	d := v.Plan(0, DefaultLimits())
	ids := v.Waiting()
	last := ids[len(ids)-1]
	b.Run("memory", func(b *testing.B) {
		for b.Loop() {
			v.Memory()
		}
	})
	b.Run("obstacles", func(b *testing.B) {
		for b.Loop() {
			v.Obstacles(0, last, d.Reservations)
		}
	})
	b.Run("remedies", func(b *testing.B) {
		for b.Loop() {
			v.Remedies(0, DefaultLimits(), last, Never, nil, always)
		}
	})
}
