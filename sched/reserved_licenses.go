package sched

import "slices"

// reservesAgainst reports whether an advance reservation keeps its units of a licence from a job. A job that has not chosen among
// its reservations yet is taken to be in each.
func (w *advanceReservation) reservesAgainst(q *query) bool {
	if q.within != nil || q.isOutside {
		return w != q.within
	}
	return !slices.Contains(q.class.windows, w.Name)
}

func (w *advanceReservation) unitsOf(quota string) uint64 {
	for _, d := range w.Licenses {
		if d.Quota == quota {
			return d.Units
		}
	}
	return 0
}

// reserving returns the advance reservations that keep units of a quota from a job.
func (h *quotaHolds) reserving(q *query, of *quota) (all []*advanceReservation) {
	if of.Code != Licenses {
		return nil
	}
	for _, w := range h.windows {
		if w.unitsOf(of.Name) > 0 && w.reservesAgainst(q) {
			all = append(all, w)
		}
	}
	return all
}

// firstReserving returns an advance reservation that would lack units of a licence if a job took some from a start time on; nil
// if there is none.
func (h *quotaHolds) firstReserving(q *query, of *quota, units uint64, start Time) *advanceReservation {
	windows := h.reserving(q, of)
	for _, w := range windows {
		end := q.clearUntil(w, start)
		for _, span := range w.Spans {
			if span.Start < end && span.End > start && h.takenAt(of, windows, max(span.Start, start))+units > of.Most.Units {
				return w
			}
		}
	}
	return nil
}

// takenAt returns the units of a licence that jobs have at a time, and those that the reservations keep beside their own jobs.
func (h *quotaHolds) takenAt(of *quota, windows []*advanceReservation, at Time) (units uint64) {
	var running []usage
	if list := h.table.running[of.Name]; list != nil {
		running = list.all
	}
	usedIn := map[string]uint64{}
	for _, u := range slices.Concat(running, of.started) {
		if u.lastsBeyond(at) || at <= h.now { // A job that is overdue or ending still has them.
			units += u.use.Units
			usedIn[u.window] += u.use.Units
		}
	}
	for _, w := range windows {
		if reserved := w.unitsOf(of.Name); w.isInForce(at) {
			units += reserved - min(reserved, usedIn[w.Name])
		}
	}
	return units
}
