package sched

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/sched/internal/obstacle"
)

const (
	// maxWaiters is for how many jobs that wait for one quota a hold is made.
	maxWaiters = 8
	// maxHolds bounds the other holds on one quota: those of jobs with backfill reservations. Every later job is compared with each.
	maxHolds = 128
)

// quotaHolds is backfill on quotas. It checks and charges quotas during one pass, and holds for a blocked job what
// it will need, from the time when its quotas have capacity. Later jobs start only if they end before that time or fit
// beside the hold. Without holds, small jobs could keep an account or a licence full for ever.
//
// Holds are made for jobs with backfill reservations, and for the first few jobs that wait for each quota. Those get
// no nodes reserved, so that no job suffers from a limit that is not its own. Holds last for one pass.
type quotaHolds struct {
	table *quotaTable
	now   Time
	// windows may keep units of licences; see reserved_licenses.go.
	windows []*advanceReservation
	// reasons is a cache: many jobs get the same.
	reasons   map[shortage]quotaReason
	obstacles obstacleIndex
}

// quotaReason is why a job waits for a quota.
type quotaReason struct {
	Reason
	// stem is the beginning of the message that does not change with the usage; empty if it names no usage.
	stem string
	// lacksNodes is set if the job may do without further nodes of the quota, by sharing those that it has.
	lacksNodes bool
}

// quotaHold is usage that has not begun. Its start is Never if jobs without a time limit are in the way: it then
// stops only other such jobs.
type quotaHold struct {
	usage
	start Time
	// total is all that is used of the quota at start, this hold included.
	total Use
}

// waiter is a job that waits for a quota, and when the quota has capacity for it.
type waiter struct {
	job   JobID
	start Time
	// laterElement is set if another element of its array waits ahead of it.
	laterElement bool
}

// shortfall is a need for which a quota has no capacity now.
type shortfall struct {
	reason Reason
	stem   string
	quota  *quota
	need   Use
	// draws are all quotas of the job in that partition.
	draws []quotaDraw
	// lacksNodes is as in quotaReason.
	lacksNodes bool
}

// waitFor makes the job wait for the need of another shortfall, which may be nil. The reason shown stays.
func (s *shortfall) waitFor(other *shortfall) {
	if other != nil {
		s.quota, s.need, s.draws = other.quota, other.need, other.draws
	}
}

func (q *quota) hasMaxWaiters() bool { return len(q.waiters) >= maxWaiters }

// applyTo reports whether any quota limits a class in a partition.
func (h *quotaHolds) applyTo(c *class, partition string) bool {
	return c.hasDraws && len(h.table.drawsOf(c, partition)) > 0
}

// checkLeast is check for the least that a shape can use.
func (h *quotaHolds) checkLeast(q *query, s *classShape) *shortfall {
	if !h.applyTo(q.class, s.part.Name) {
		return nil
	}
	return h.check(q, s.part.Name, leastUse(s, q.budgetS()))
}

// check returns the first of a job's quotas that has no capacity for a use that starts now; nil if all have.
func (h *quotaHolds) check(q *query, partition string, use Use) *shortfall {
	return h.checkOn(q, partition, use, nil)
}

// checkOn is check for a job whose nodes are known.
func (h *quotaHolds) checkOn(q *query, partition string, use Use, nodes []NodeID) *shortfall {
	draws := h.table.drawsOf(q.class, partition)
	for _, d := range draws {
		use.Units = d.units
		if why := h.checkOne(q, d.quota, &use, nodes); why.Code != None {
			return &shortfall{reason: why.Reason, stem: why.stem, quota: d.quota, need: use, draws: draws, lacksNodes: why.lacksNodes}
		}
	}
	return nil
}

// checkOne checks one quota. Holds do not stop a job whose victims are being preempted.
func (h *quotaHolds) checkOne(q *query, of *quota, need *Use, nodes []NodeID) quotaReason {
	if of.Exhausted != "" {
		return quotaReason{Reason: Reason{of.Code, of.Exhausted}}
	}
	if why, m := of.checkPerJobLimit(need); m != nil {
		h.obstacles[why.Sentence] = obstacle.Obstacle{Quota: of.Name, Measure: m.index, IsPerJob: true}
		return quotaReason{Reason: why}
	}
	taken := of.unavailableNow(q.own)
	added := need.withoutNodes(h.table.sharedNodes(of, q.place.id, nodes, 0))
	s := shortage{quota: of, measure: of.exceeded(&taken, &added)}
	if s.measure == nil && !q.firm {
		u := usage{end: q.endAt(h.now), use: need.concurrent(need.Units)}
		// A job that outlasts the others on a shared node keeps that node from the jobs that wait.
		u.use = u.use.withoutNodes(h.table.sharedNodes(of, q.place.id, nodes, u.end))
		s.heldFor, s.measure = of.firstDelayedHold(&u, h.now)
	}
	if s.measure == nil {
		if w := h.firstReserving(q, of, need.Units, h.now); w != nil {
			return quotaReason{Reason: Reason{of.Code, fmt.Sprintf("needs units of %s that reservation %s has within its time limit", of.Name, w.Name)}}
		}
		return quotaReason{}
	}
	s.asked, s.used = s.measure.of(need), s.measure.of(&taken)
	return h.explain(s)
}

// charge counts a job that starts now against its quotas. The caller has checked them.
func (h *quotaHolds) charge(q *query, partition string, use Use, nodes []NodeID) {
	for _, d := range h.table.drawsOf(q.class, partition) {
		shared := h.table.sharedNodes(d.quota, q.place.id, nodes, 0)
		h.chargeOne(q, d.quota, use.withUnits(d.units))
		if d.limitsDistinctNodes() {
			d.charged = d.charged.withoutNodes(shared)
			d.countNodes(0, nodes, q.endAt(h.now)) // The elements of an array have one id in this pass.
		}
	}
}

func (h *quotaHolds) chargeOne(q *query, to *quota, use Use) {
	to.charged.add(&use)
	u := usage{job: q.place.id, end: q.endAt(h.now), use: use.concurrent(use.Units), window: q.tenant("").window}
	to.started = append(to.started, u)
	to.addToHolds(&u, h.now)
}

// throttleReached reports whether this many further elements would reach the throttle of a class's array.
func (h *quotaHolds) throttleReached(c *class, partition string, elements uint32) bool {
	for _, d := range h.table.drawsOf(c, partition) {
		if d.Code == ArrayLimit && d.Used.Jobs+d.charged.Jobs+uint64(elements) >= d.Most.Jobs {
			return true
		}
	}
	return false
}

// holdForReservation holds what a job will need when its backfill reservation starts. r may be nil.
func (h *quotaHolds) holdForReservation(q *query, r *backfillReservation) {
	if r == nil || r.firm || len(r.nodes) == 0 || len(q.class.draws) == 0 {
		return
	}
	draws := h.table.drawsOf(q.class, r.partition)
	start, ever := h.earliestStartOn(q, draws, &r.use, r.start)
	if !ever {
		return
	}
	for _, d := range draws {
		h.hold(q, d, &r.use, start)
	}
}

// holdForWaiter holds what a job was short of, unless many jobs ahead of it wait for the same quota.
func (h *quotaHolds) holdForWaiter(q *query, short *shortfall) {
	c := q.class
	mayGetNodes := slices.ContainsFunc(c.shapes, func(s classShape) bool { return s.never.Code == None && !s.neverHasNodes })
	if mayGetNodes {
		h.addWaiter(q, short, c.element > c.placed)
	}
}

// addWaiter is holdForWaiter for a job that is known to be able to get nodes.
func (h *quotaHolds) addWaiter(q *query, short *shortfall, laterElement bool) {
	if short.quota.hasMaxWaiters() {
		return
	}
	start, ever := h.earliestStartOn(q, short.draws, &short.need, h.now)
	if !ever {
		return
	}
	short.quota.waiters = append(short.quota.waiters, waiter{job: q.place.id, start: start, laterElement: laterElement})
	for _, d := range short.draws {
		// Without a start time nothing is held of the job's other quotas: the hold might last for ever.
		if start != Never || !h.hasCapacityAt(q, d, &short.need, start) {
			h.hold(q, d, &short.need, start)
		}
	}
}

func (h *quotaHolds) hold(q *query, d quotaDraw, use *Use, start Time) {
	if d.Code == ArrayLimit || len(d.holds) >= maxHolds+len(d.waiters) {
		return
	}
	u := usage{job: q.place.id, end: q.endAt(start), use: use.concurrent(d.units)}
	d.holds = append(d.holds, quotaHold{usage: u, start: start, total: h.unavailableAt(d.quota, start)})
	d.addToHolds(&u, start)
}

// haveCapacityBy reports whether a job's quotas have capacity for it at a time, or in a moment if that time has come.
func (h *quotaHolds) haveCapacityBy(q *query, partition string, use *Use, at Time) bool {
	draws := h.table.drawsOf(q.class, partition)
	start, ever := h.earliestStartOn(q, draws, use, at)
	if !ever || start > max(at, h.now+soon) {
		return false
	}
	return !slices.ContainsFunc(draws, func(d quotaDraw) bool { return !h.hasCapacityAt(q, d, use, start) })
}

// earliestStart returns when all of a job's quotas have capacity for it, not before from. The time is Never if jobs
// without a time limit must end first. It returns false if no job's end would help.
func (h *quotaHolds) earliestStart(q *query, partition string, use *Use, from Time) (Time, bool) {
	return h.earliestStartOn(q, h.table.drawsOf(q.class, partition), use, from)
}

func (h *quotaHolds) earliestStartOn(q *query, draws []quotaDraw, use *Use, from Time) (Time, bool) {
	for _, d := range draws {
		if !d.waitingHelps(q.own, use.withUnits(d.units)) {
			return Never, false
		}
	}
	start := max(from, h.now+soon)
	for start != Never {
		full := slices.IndexFunc(draws, func(d quotaDraw) bool { return !h.hasCapacityAt(q, d, use, start) })
		if full < 0 {
			break
		}
		d := draws[full]
		start = firstTime(h.releaseTimes(d.quota, start), func(at Time) bool { return at == Never || h.hasCapacityAt(q, d, use, at) })
	}
	return start, true
}

// waitingHelps reports whether a hold can get a job its need. Ending jobs return no GPU or CPU time, and the elements of
// a throttled array compete only with each other.
func (q *quota) waitingHelps(own *backfillReservation, need Use) bool {
	taken := q.unavailableNow(own)
	spent := Use{GPUSeconds: taken.GPUSeconds, CPUSeconds: taken.CPUSeconds}
	if _, exceeded := q.checkPerJobLimit(&need); exceeded != nil || q.Exhausted != "" || q.exceeded(&spent, &need) != nil {
		return false
	}
	return q.Code != ArrayLimit || q.exceeded(&taken, &need) == nil
}

// hasCapacityAt reports whether a quota has capacity for a job that starts at a future time.
func (h *quotaHolds) hasCapacityAt(q *query, d quotaDraw, use *Use, start Time) bool {
	u := usage{end: q.endAt(start), use: use.concurrent(d.units)}
	taken := h.unavailableAt(d.quota, start)
	if d.exceeded(&taken, &u.use) != nil {
		return false
	}
	_, lacking := d.firstDelayedHold(&u, start)
	return lacking == nil && h.firstReserving(q, d.quota, d.units, start) == nil
}

// unavailableAt returns how much of a quota is used or held at a future time.
func (h *quotaHolds) unavailableAt(of *quota, at Time) Use {
	sum := h.table.running[of.Name].sumBeyond(at)
	for i := range of.started {
		if u := &of.started[i]; u.lastsBeyond(at) {
			sum.add(&u.use)
		}
	}
	for i := range of.firmHolds {
		if hold := &of.firmHolds[i]; hold.by.end > at {
			hold.addTo(&sum)
		}
	}
	for i := range of.holds {
		if hold := &of.holds[i]; hold.start <= at && hold.lastsBeyond(at) {
			sum.add(&hold.use)
		}
	}
	return sum
}

// releaseTimes returns the times after a given one at which a quota gains capacity, and Never.
func (h *quotaHolds) releaseTimes(of *quota, after Time) []Time {
	var times []Time
	if running := h.table.running[of.Name]; running != nil {
		for i := range running.all {
			times = append(times, running.all[i].end)
		}
	}
	for i := range of.started {
		times = append(times, of.started[i].end)
	}
	for i := range of.firmHolds {
		times = append(times, of.firmHolds[i].by.end)
	}
	for i := range of.holds {
		times = append(times, of.holds[i].end)
	}
	for _, w := range h.windows {
		for _, span := range w.Spans {
			if w.unitsOf(of.Name) > 0 {
				times = append(times, span.End)
			}
		}
	}
	times = slices.DeleteFunc(times, func(at Time) bool { return at <= after })
	return append(times, Never)
}

// beginsDuring reports whether the hold begins while a usage with the given start lasts.
func (hold *quotaHold) beginsDuring(u *usage, start Time) bool {
	return hold.start >= start && u.lastsBeyond(hold.start)
}

// firstDelayedHold returns the job of the first hold that would not fit beside a usage, and the measure that it would
// lack. The measure is nil if all holds fit.
func (q *quota) firstDelayedHold(u *usage, start Time) (JobID, *measure) {
	if len(q.holds) == 0 || q.exceeded(&q.peak, &u.use) == nil {
		return 0, nil
	}
	for i := range q.holds {
		hold := &q.holds[i]
		if !hold.beginsDuring(u, start) {
			continue
		}
		if m := q.exceeded(&hold.total, &u.use); m != nil {
			return hold.job, m
		}
	}
	return 0, nil
}

// addToHolds counts a usage in the totals of the holds that begin while it lasts.
func (q *quota) addToHolds(u *usage, start Time) {
	for i := range q.holds {
		if hold := &q.holds[i]; hold.beginsDuring(u, start) {
			hold.total.add(&u.use)
			q.peak.raise(&hold.total)
		}
	}
}

// shortage is what a message about a quota says.
type shortage struct {
	quota       *quota
	measure     *measure
	asked, used uint64
	// heldFor is the job for which the rest of the quota is held; 0 if nothing is left.
	heldFor JobID
}

func (h *quotaHolds) explain(s shortage) quotaReason {
	if h.reasons == nil {
		h.reasons = map[shortage]quotaReason{}
	}
	why, known := h.reasons[s]
	if !known {
		stem, usage := s.describe()
		why = quotaReason{Reason{s.quota.Code, stem + usage}, stem, s.measure == nodesMeasure && s.quota.CountsNodesOnce}
		h.reasons[s] = why
		h.obstacles[why.Sentence] = obstacle.Obstacle{Quota: s.quota.Name, Measure: s.measure.index}
	}
	return why
}

// describe returns the message in two parts, of which only the second changes with the usage.
func (s shortage) describe() (stem, usage string) {
	m, name := s.measure, s.quota.Name
	asked, most, used := m.format(s.asked), m.format(m.of(&s.quota.Most)), m.format(s.used)
	if s.asked == NoLimit {
		asked = "an unlimited time"
	}
	if m.isTime() {
		return fmt.Sprintf("needs %s; %s may use %s in total; ", asked, name, most), used + " used or committed to running jobs"
	}
	usage = used + " in use"
	if s.heldFor != 0 {
		usage += fmt.Sprintf(", and job %d comes first", s.heldFor)
	}
	return fmt.Sprintf("needs %s; %s may have %s at a time; ", asked, name, most), usage
}
