package sched

import (
	"cmp"
	"slices"
)

// Compact releases the memory of removed jobs and empty classes, which otherwise takes a pass and Decisions.Changes.
// A view that is fed for long without planning needs it. It changes no decision, and looks at every job.
func (v *View) Compact() {
	v.loose = slices.DeleteFunc(v.loose, func(j *job) bool { return j.class == nil })
	v.order.ranked = slices.DeleteFunc(v.order.ranked, func(c *class) bool {
		c.ranked = c.members > 0
		return !c.ranked
	})
	v.timed = slices.DeleteFunc(v.timed, func(t timer) bool { return !t.counts() })
	// A sorted list is a heap, and has a job's repeated timers side by side.
	slices.SortFunc(v.timed, func(a, b timer) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.job.ID, b.job.ID)) })
	v.timed = slices.Compact(v.timed)
}
