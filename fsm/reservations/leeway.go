package reservations

import (
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Leeway says which bounds in time may cut an attempt short. With the zero value, its whole time limit must fit.
type Leeway struct {
	// CrossesMaintenance lets it start although maintenance begins within its limit.
	CrossesMaintenance bool
	// MayBeCapped lets it start before any other bound too.
	MayBeCapped bool
	// NoticeS is the notice that it gets before a bound, in seconds. No bound may come sooner.
	NoticeS uint32
}

// LeastS returns how many seconds of a time limit must fit before the first bound that caps the attempt.
func (l Leeway) LeastS(limitS uint32) uint32 {
	if l.MayBeCapped {
		return min(limitS, l.NoticeS)
	}
	return limitS
}

// FirstInTheWay returns the first reservation, other than maintenance, that an attempt would run into during a span, and
// when. It returns nil if there is none.
func FirstInTheWay(v *state.View, book *reserve.Book, job *apiv1.Job, a *apiv1.Attempt, span reserve.Span) (first *apiv1.Reservation, begin int64) {
	begin = span.End
	try := func(r *apiv1.Reservation, isInTheWay func(*Scope) bool) {
		next, exists := reserve.At(r, span.Begin)
		at := max(next.Begin, span.Begin)
		if !exists || at >= begin || r.Maintenance || r.Name == a.Reservation {
			return
		}
		scope := newScope(v, book, job, a.Reservation, reserve.Span{Begin: at, End: at + 1})
		scope.crossesMaintenanceFrom = span.Begin
		if isInTheWay(scope) {
			first, begin = r, at
		}
	}
	tryNode := func(number uint32, share *apiv1.NodeGroup) {
		for _, r := range book.On(number) {
			try(r, func(c *Scope) bool {
				return c.keeper(number, c.run) != nil || c.CheckShares(v.Node(number), share) != nil
			})
		}
	}
	for _, g := range a.Placement.GetGroups() {
		for _, number := range g.Nodes {
			tryNode(number, g)
		}
	}
	for _, spare := range a.Kept {
		tryNode(spare.Node, &apiv1.NodeGroup{CpuMask: spare.CpuMask, GpuMask: spare.GpuMask})
	}
	for _, license := range job.Spec.Resources.GetLicenses() {
		for _, r := range reserving(v, license.Name, a.Reservation) {
			try(r, func(c *Scope) bool { return c.CheckLicenses(job) != nil })
		}
	}
	return first, begin
}

// crosses reports whether a reservation is maintenance that the job may run into.
func (c *Scope) crosses(r *apiv1.Reservation) bool {
	if c.crossesMaintenanceFrom == 0 || !r.Maintenance {
		return false
	}
	tooSoon := reserve.Span{Begin: c.run.Begin, End: c.crossesMaintenanceFrom}
	return tooSoon.End <= tooSoon.Begin || !reserve.Meets(r, tooSoon)
}
