package sched

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
)

// quotaTable is the quotas, and what running jobs use of them until when.
type quotaTable struct {
	byName map[string]*quota
	// generation rises when a quota is added or removed.
	generation int
	// running has the usage of running jobs by quota name, also for names without a quota.
	running map[string]*usageList
}

// quota is a Quota with what the present pass has charged to it and holds of it.
type quota struct {
	Quota
	// started has the jobs that start in this pass; charged is their sum.
	started []usage
	charged Use
	// firmHolds are for jobs whose victims are being preempted.
	firmHolds []firmHold
	// holds are for the blocked jobs that had their turn. peak has the highest quotaHold.total of each measure.
	holds []quotaHold
	peak  Use
	// waiters are the first jobs that wait for this quota.
	waiters []waiter
	// nodes and slots are nil until countedNodes and slotsOf are asked.
	nodes map[NodeID]countedNode
	slots bitset
}

// usage is what one job uses of a quota at a time, until its end.
type usage struct {
	job JobID
	end Time
	use Use
	// window is the advance reservation in which the job runs.
	window string
	// groups are the nodes of a running job.
	groups []Group
}

func (u *usage) lastsBeyond(at Time) bool { return u.end == Never || u.end > at }

// firmHold is what a firm backfill reservation holds of a quota, for each of its array elements.
type firmHold struct {
	by  *backfillReservation
	use Use
}

func (h *firmHold) addTo(sum *Use) {
	for range h.by.elements() {
		sum.add(&h.use)
	}
}

// quotaDraw is a Draw with its quota looked up.
type quotaDraw struct {
	*quota
	units     uint64
	partition string
}

// SetQuota adds or replaces a quota.
func (v *View) SetQuota(q Quota) {
	old := v.quotas.byName[q.Name]
	if old == nil {
		v.quotas.byName[q.Name] = &quota{Quota: q}
		v.quotas.generation++
		v.dirty = true
	} else if old.Quota != q {
		old.Quota = q
		v.dirty = true
	}
}

// RemoveQuota forgets a quota. The jobs that draw on it are then unlimited.
func (v *View) RemoveQuota(name string) {
	if v.quotas.byName[name] != nil {
		delete(v.quotas.byName, name)
		v.quotas.generation++
		v.dirty = true
	}
}

// beginPass forgets the charges and holds of the last pass.
func (t *quotaTable) beginPass() {
	for _, q := range t.byName {
		*q = quota{Quota: q.Quota, started: q.started[:0], holds: q.holds[:0]}
	}
}

// drawsOf returns the quotas that a class counts against in one of its partitions.
func (t *quotaTable) drawsOf(c *class, partition string) []quotaDraw {
	if c.quotasOf != t.generation {
		c.quotasOf, c.quotas = t.generation, c.quotas[:0]
		for _, d := range c.draws {
			if q := t.byName[d.Quota]; q != nil {
				c.quotas = append(c.quotas, quotaDraw{q, d.Units, d.Partition})
			}
		}
	}
	elsewhere := func(d quotaDraw) bool { return d.partition != "" && d.partition != partition }
	if slices.ContainsFunc(c.quotas, elsewhere) {
		return slices.DeleteFunc(slices.Clone(c.quotas), elsewhere)
	}
	return c.quotas
}

// addFirmHolds holds what a backfill reservation needs of its quotas, if it is firm.
func (t *quotaTable) addFirmHolds(r *backfillReservation) {
	if !r.firm {
		return
	}
	for _, d := range t.drawsOf(r.class, r.partition) {
		d.release(r)
		d.firmHolds = append(d.firmHolds, firmHold{r, r.use.withUnits(d.units)})
	}
}

func (t *quotaTable) removeFirmHolds(r *backfillReservation) {
	if !r.firm {
		return
	}
	for _, d := range t.drawsOf(r.class, r.partition) {
		d.release(r)
	}
}

func (q *quota) release(r *backfillReservation) {
	q.firmHolds = slices.DeleteFunc(q.firmHolds, func(h firmHold) bool { return h.by == r })
}

// addClaim records until when a running job uses its quotas.
func (t *quotaTable) addClaim(c *Claim) {
	for _, d := range c.Draws {
		if t.running[d.Quota] == nil {
			t.running[d.Quota] = &usageList{}
		}
		t.running[d.Quota].insert(usage{c.Job, c.End, c.Use.concurrent(d.Units), c.Window, c.Groups})
	}
}

func (t *quotaTable) removeClaim(c *Claim) {
	for _, d := range c.Draws {
		list := t.running[d.Quota]
		if list == nil {
			continue
		}
		list.remove(usage{job: c.Job, end: c.End})
		if len(list.all) == 0 {
			delete(t.running, d.Quota)
		}
	}
}

// usageList is the usage of one quota by running jobs.
type usageList struct {
	// all is ordered by end, then job.
	all []usage
	// sumFrom[i] is the sum of all[i:]. It is empty after a change.
	sumFrom []Use
}

func compareUsages(a, b usage) int {
	return cmp.Or(cmp.Compare(a.end, b.end), cmp.Compare(a.job, b.job))
}

func (l *usageList) insert(u usage) {
	i, _ := slices.BinarySearchFunc(l.all, u, compareUsages)
	l.all = slices.Insert(l.all, i, u)
	l.sumFrom = l.sumFrom[:0]
}

func (l *usageList) remove(u usage) {
	if i, found := slices.BinarySearchFunc(l.all, u, compareUsages); found {
		l.all = slices.Delete(l.all, i, i+1)
		l.sumFrom = l.sumFrom[:0]
	}
}

// sumBeyond returns the total of the jobs that still run after a time. l may be nil.
func (l *usageList) sumBeyond(at Time) Use {
	if l == nil {
		return Use{}
	}
	if len(l.sumFrom) == 0 {
		l.sumFrom = append(l.sumFrom, make([]Use, len(l.all)+1)...)
		for i := len(l.all) - 1; i >= 0; i-- {
			l.sumFrom[i] = l.sumFrom[i+1]
			l.sumFrom[i].add(&l.all[i].use)
		}
	}
	return l.sumFrom[sort.Search(len(l.all), func(i int) bool { return l.all[i].lastsBeyond(at) })]
}

// unavailableNow returns how much of the quota a job cannot have now. own is the job's backfill reservation, or nil.
func (q *quota) unavailableNow(own *backfillReservation) Use {
	sum := q.Used
	sum.add(&q.charged)
	for i := range q.firmHolds {
		if h := &q.firmHolds[i]; h.by != own {
			h.addTo(&sum)
		}
	}
	return sum
}

// exceeded returns the first measure in which a need does not fit beside what is taken; nil if it fits.
func (q *quota) exceeded(taken, need *Use) *measure {
	most, used := q.Most.numbers(), taken.numbers()
	for i, asked := range need.numbers() {
		if asked > 0 && plus(used[i], asked) > most[i] {
			return &measures[i]
		}
	}
	return nil
}

// checkPerJobLimit says what a job would have more of than one job may; the measure is nil if it is within the limit.
func (q *Quota) checkPerJobLimit(need *Use) (Reason, *measure) {
	if why, m := q.checkPerNodeLimit(need); m != nil || !q.BoundsEach {
		return why, m
	}
	for i, most := range q.Each.numbers() {
		if m := &measures[i]; m.of(need) > most && m.isTime() {
			return Reason{q.Code, fmt.Sprintf("%s allows %s for a job; shorten this one's time limit", q.Name, m.format(most))}, m
		} else if m.of(need) > most {
			return Reason{q.Code, fmt.Sprintf("%s allows %s for a job, and this one would have %d", q.Name, m.format(most), m.of(need))}, m
		}
	}
	return Reason{}, nil
}

func (q *Quota) checkPerNodeLimit(need *Use) (Reason, *measure) {
	if !q.BoundsEachNode {
		return Reason{}, nil
	}
	for i, most := range q.EachNode.numbers() {
		if m := &measures[i]; m.of(need) > times(most, max(need.Nodes, 1)) {
			return Reason{q.Code, fmt.Sprintf("%s allows %s on each node of a job; ask for less, or for more nodes", q.Name, m.format(most))}, m
		}
	}
	return Reason{}, nil
}

// checkPerJobLimits is checkPerJobLimit for several quotas.
func checkPerJobLimits(quotas []Quota, need Use) (why Reason) {
	for i := range quotas {
		exceeded, _ := quotas[i].checkPerJobLimit(&need)
		why = cmp.Or(why, exceeded)
	}
	return why
}
