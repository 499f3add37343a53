package sched

import (
	"slices"
	"sort"

	"github.com/muster-hpc/muster/proto/constraint"
)

// A flexible job can start in more than one way: on nodes with its preferred features, or with a shorter time limit. Both
// are only tried for a start now. Its backfill reservation and its reason are those of its plain request; but see waiting.

const (
	// limitStepS is the step in which a lowered time limit grows from the minimum.
	limitStepS = 60
	// longestLoweredLimitS is what a job without a time limit gets if any limit would do: one year.
	longestLoweredLimitS = 365 * 24 * 3600
)

func (j *Job) isFlexible() bool {
	return j.Request.hasPreference() || (j.TimeMinS > 0 && j.TimeMinS < j.TimeLimitS)
}

func (r *Request) hasPreference() bool {
	return r.Prefer != "" || slices.ContainsFunc(r.Components, func(c Request) bool { return c.Prefer != "" })
}

// preferred returns the request with the preferred features in place of the required ones.
func (r Request) preferred() Request {
	if r.Prefer != "" {
		r.Constraint, r.Prefer = r.Prefer, ""
	}
	r.Components = slices.Clone(r.Components)
	for i := range r.Components {
		r.Components[i] = r.Components[i].preferred()
	}
	return r
}

// preferredShapesOf is shapesOf for the job's preferred features. It is empty if the job prefers none.
func (inv *inventory) preferredShapesOf(c *class, j *job) []classShape {
	if c.preferredOf == inv.idx.generation {
		return c.preferred
	}
	c.preferred, c.preferredOf = nil, inv.idx.generation
	if !j.Request.hasPreference() || j.Barred != "" {
		return nil
	}
	choosy := j.withRequest(j.Request.preferred())
	for _, name := range c.partitions {
		if part := inv.partitions[name]; part != nil {
			c.preferred = append(c.preferred, inv.shapeFor(choosy, part))
		}
	}
	return c.preferred
}

// startInAny starts a job with the first of the shapes that fits now.
func (st *starter) startInAny(q *query, shapes []classShape) bool {
	for i := range shapes {
		if shapes[i].never.Code != None {
			continue
		}
		if started, _ := st.tryToStart(q, &shapes[i]); started {
			return true
		}
	}
	return false
}

// startShorter starts a job that does not fit with its whole time limit. It takes the first of the shapes that fits with the
// minimum, and the longest limit that fits there.
func (st *starter) startShorter(q *query, shapes []classShape) bool {
	shortest := q.job.TimeMinS
	if shortest == 0 || shortest >= q.limitS {
		return false
	}
	for i := range shapes {
		s := &shapes[i]
		if s.never.Code != None || s.part.closed || !st.fitsNow(q.withLimit(shortest), s) {
			continue
		}
		// Spare nodes and quotas on the chosen nodes are only checked by the start, which may therefore need the minimum.
		for _, limitS := range slices.Compact([]uint32{st.longestLimit(q, s), shortest}) {
			if started, _ := st.tryToStart(q.withLimit(limitS), s); started {
				st.decisions.lastPlacement().TimeLimitS = limitS
				return true
			}
		}
	}
	return false
}

// longestLimit returns the longest lowered time limit with which a job fits now. The job must fit with its minimum.
func (st *starter) longestLimit(q *query, s *classShape) uint32 {
	shortest := q.job.TimeMinS
	longest := max(shortest, min(q.limitS-1, longestLoweredLimitS))
	steps := sort.Search(int((longest-shortest)/limitStepS), func(i int) bool {
		return !st.fitsNow(q.withLimit(shortest+uint32(i+1)*limitStepS), s)
	})
	return shortest + uint32(steps)*limitStepS
}

func (st *starter) fitsNow(q *query, s *classShape) bool {
	if st.quotas.checkLeast(q, s) != nil {
		return false
	}
	return slices.ContainsFunc(q.allowedReservations(st.ledger.idx), func(w *advanceReservation) bool {
		return st.fitter.fit(q.in(w), s) != nil
	})
}

// waiting returns the query by which a blocked job is booked and preempts. A job in an advance reservation waits with its minimum,
// because its whole limit may never fit there.
func (q *query) waiting() *query {
	if q.class.windowed && q.job.TimeMinS > 0 {
		return q.withLimit(min(q.limitS, q.job.TimeMinS))
	}
	return q
}

// withLimit returns the query with another time limit.
func (q query) withLimit(limitS uint32) *query {
	q.limitS = limitS
	return &q
}

// asPlaced returns a job that has nodes with the features that their replacements need. These are the preferred features
// wherever the nodes have only those.
func (inv *inventory) asPlaced(j *Job, groups []Group) *Job {
	if !j.Request.hasPreference() {
		return j
	}
	placed := *j
	placed.Request.Components = slices.Clone(j.Request.Components)
	requests := []*Request{&placed.Request}
	if len(j.Request.Components) > 0 {
		requests = nil
		for i := range placed.Request.Components {
			requests = append(requests, &placed.Request.Components[i])
		}
	}
	for i, r := range requests {
		if r.Prefer != "" && !inv.meetConstraint(r.Constraint, groups, uint32(i)) {
			*r = r.preferred()
		}
	}
	return &placed
}

// meetConstraint reports whether the nodes of one component have the features of a constraint. Removed nodes do not count.
func (inv *inventory) meetConstraint(text string, groups []Group, component uint32) bool {
	if text == "" {
		return true
	}
	var features [][]string
	for _, g := range groups {
		for _, id := range g.Nodes {
			if n := inv.nodes[id]; n != nil && g.Component == component {
				features = append(features, n.Features)
			}
		}
	}
	c, err := constraint.Parse(text)
	return err == nil && c.Check(features) == nil
}
