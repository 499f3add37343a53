package sched

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/proto/textfmt"
)

// Forecast is when and where a job is expected to begin.
type Forecast struct {
	// Start is the time of the question for a job that begins at once, and Never if that is unknown.
	Start     Time
	Partition string
	Nodes     []NodeID
	// CPUs that it has then.
	CPUs uint32
	// Reason is why it does not begin at once.
	Reason Reason
	// Victims are the jobs that are preempted for it, ascending.
	Victims []JobID
	// Room is when its quotas have capacity at the latest, if it is among the first that wait for one; else 0.
	Room Time
}

// Memory is what a view knows of the passes before: their backfill reservations.
type Memory struct {
	reservations      []backfillReservation
	nodes             [][]NodeID
	round             int
	improved, settled bool
}

// Memory returns a copy, for a view that is to decide as this one would.
func (v *View) Memory() *Memory {
	m := &Memory{round: v.backfill.round, improved: v.backfill.improved, settled: v.backfill.settled}
	for _, r := range v.backfill.reservations {
		if slices.ContainsFunc(r.nodes, func(n *node) bool { return v.nodes[n.ID] != n }) { // The next pass drops it, even if the node is back.
			m.improved = true
			continue
		}
		c := *r
		c.class, c.nodes, c.idx, c.slots, c.noGPU, c.noCPU = &class{key: r.class.key}, nil, nil, nil, nil, nil
		m.reservations, m.nodes = append(m.reservations, c), append(m.nodes, r.nodeIDs())
	}
	return m
}

// Recall takes a memory over in place of the view's own. Reservations of nodes that it does not have are forgotten.
func (v *View) Recall(m *Memory) {
	v.backfill.reservations = nil
	for i := range m.reservations {
		c := m.reservations[i]
		for _, id := range m.nodes[i] {
			if n := v.nodes[id]; n != nil {
				c.nodes = append(c.nodes, n)
			}
		}
		if len(c.nodes) == len(m.nodes[i]) {
			v.backfill.reservations = append(v.backfill.reservations, &c)
		}
	}
	v.backfill.round, v.backfill.improved, v.backfill.settled = m.round, m.improved, m.settled
}

// Forecast plans as the leader does and says when a job begins. The view keeps the backfill reservations of that pass.
func (v *View) Forecast(now Time, limits Limits, id JobID) (Forecast, *Decisions) {
	// Every job must have its turn.
	limits.Placements, limits.Tests, limits.Work = 1<<30, 1<<30, 1<<50
	d := v.Plan(now, limits)
	f := Forecast{Start: Never, Reason: d.Reason(id)}
	if j := v.jobs[id]; j != nil && j.wake == 0 && j.class.verdict.known && v.boots[id] == nil {
		f.Reason = j.class.reasonOf(j) // with what is in use now
	}
	for i := range d.Placements {
		if p := &d.Placements[i]; p.Job == id {
			f = Forecast{Start: now, Partition: p.Partition, Victims: slices.Sorted(slices.Values(p.Suspends))}
			for _, g := range p.Groups {
				f.Nodes = append(f.Nodes, g.Nodes...)
				f.CPUs += uint32(len(g.Nodes) * g.CPUs.Count())
			}
			return f, d
		}
	}
	for _, r := range d.ExpectedStarts() {
		if r.Job == id && !r.Further {
			f.Start, f.Partition, f.Nodes = r.Start, r.Partition, r.Nodes
			f.CPUs = v.cpusOn(id, r.Partition, r.Nodes)
		}
	}
	for _, q := range v.quotas.byName {
		if i := slices.IndexFunc(q.waiters, func(w waiter) bool { return w.job == id && !w.laterElement }); i >= 0 {
			f.Room = q.waiters[i].start
		}
	}
	for _, p := range d.Preemptions {
		if p.Job == id {
			f.Victims = append(f.Victims, p.Victims...)
		}
	}
	for _, r := range v.backfill.reservations {
		if r.job == id {
			f.Victims = slices.AppendSeq(f.Victims, maps.Keys(r.victims))
		}
	}
	for victim, m := range v.preemption.notices {
		if m.forJob == id {
			f.Victims = append(f.Victims, victim)
		}
	}
	slices.Sort(f.Victims)
	return f, d
}

// totalCPUs is how many CPUs a shape takes of so many nodes; the least, if some of them get the floor.
func (s *shape) totalCPUs(nodes uint32) uint32 {
	return max(nodes*s.fixed.cpus+s.units*s.unit.cpus, nodes*s.floor.cpus)
}

// cpusOn is how many CPUs a job will have on its reserved nodes.
func (v *View) cpusOn(id JobID, partition string, nodes []NodeID) uint32 {
	s := v.shapeFor(v.jobs[id], v.partitions[partition])
	all := uint32(0)
	for i := range s.parts {
		c := &s.parts[i]
		all += c.totalCPUs(c.nodesMin)
	}
	if all > 0 {
		return all
	}
	if s.uneven != nil && !s.whole {
		return uint32(leastUse(&s, 0).CPUs)
	}
	if !s.whole && len(nodes) > 0 {
		return s.on(v.nodes[nodes[0]], amount{cpus: s.totalCPUs(uint32(len(nodes)))}).cpus
	}
	for _, n := range nodes {
		all += v.nodes[n].CPUs
	}
	return all
}

// Try is Forecast for a job that asked for something else, or was submitted now. The view is as before afterwards.
func (v *View) Try(now Time, limits Limits, j Job) Forecast {
	memory := v.Memory()
	known, waits := v.jobs[j.ID]
	var before Job
	if waits {
		before = known.export()
	}
	v.SetJob(j)
	f, _ := v.Forecast(now, limits, j.ID)
	if waits {
		v.SetJob(before)
	} else {
		v.RemoveJob(j.ID)
	}
	v.Recall(memory)
	return f
}

// Change is something that a job could ask for instead.
type Change struct {
	// Sentence says what, Options how: "--time=2:00:00"; empty if an option is to be left out.
	Sentence, Options string
	// Job is as it would be.
	Job Job
}

// Remedy is a change with which a job begins sooner.
type Remedy struct {
	Change
	Start Time
}

// Remedies tries what would make a waiting job begin sooner than the given time, the least change first; each is tried alone, by planning. It stops
// when more says no. Partitions are those that the job may be moved to.
func (v *View) Remedies(now Time, limits Limits, id JobID, than Time, partitions []string, more func() bool) []Remedy {
	j := v.jobs[id]
	if j == nil {
		return nil
	}
	t := trial{v: v, now: now, limits: limits, job: j.export(), than: than, more: more}
	t.time()
	t.nodes()
	t.each(t.loose())
	t.each(t.types())
	t.each(t.elsewhere(partitions))
	return t.found
}

// sooner is by how much a job must begin sooner for a change to be worth it.
const sooner Time = 60_000

// trial tries changes of one job.
type trial struct {
	v      *View
	now    Time
	limits Limits
	job    Job
	than   Time
	more   func() bool
	found  []Remedy
}

// try returns when the job would begin.
func (t *trial) try(j Job) Time { return t.v.Try(t.now, t.limits, j).Start }

// keep notes a change if it helps.
func (t *trial) keep(c Change, start Time) {
	if start != Never && (t.than == Never || start+sooner <= t.than) {
		t.found = append(t.found, Remedy{c, start})
	}
}

func (t *trial) each(changes []Change) {
	for _, c := range changes {
		if !t.more() {
			return
		}
		t.keep(c, t.try(c.Job))
	}
}

// time looks for the longest time limit with which the job fits before a backfill reservation, quota hold or advance reservation begins.
func (t *trial) time() {
	limits := map[uint32]bool{}
	_, d := t.v.Forecast(t.now, t.limits, t.job.ID)
	before := func(start Time) {
		if left := (start - t.now) / 60_000 * 60; start != Never && left >= 60 && left < Time(t.job.TimeLimitS) {
			limits[uint32(left)] = true
		}
	}
	for _, r := range d.Reservations {
		if r.Job != t.job.ID {
			before(r.Start)
		}
	}
	for _, q := range t.v.quotas.byName {
		for i := range q.holds {
			before(q.holds[i].start)
		}
	}
	for _, w := range t.v.windows {
		for _, s := range w.Spans {
			before(s.Start)
			if slices.Contains(t.job.Windows, w.Name) {
				before(s.End)
			}
		}
	}
	all := slices.Sorted(maps.Keys(limits))
	// A shorter job never begins later: the longest that begins at once is found by halving.
	least, most := 0, len(all)
	for least < most && t.more() {
		mid := (least + most) / 2
		if t.try(t.limited(all[mid])) == t.now {
			least = mid + 1
		} else {
			most = mid
		}
	}
	if least > 0 {
		t.keep(Change{Sentence: "a time limit of " + clock(all[least-1]) + " or less", Options: "--time=" + clock(all[least-1]), Job: t.limited(all[least-1])}, t.now)
	}
}

// clock writes a time limit as --time takes it.
func clock(seconds uint32) string {
	text := fmt.Sprintf("%02d:%02d:%02d", seconds/3600%24, seconds/60%60, seconds%60)
	if days := seconds / 86400; days > 0 {
		return fmt.Sprintf("%d-%s", days, text)
	}
	return text
}

func (t *trial) limited(seconds uint32) Job {
	j := t.job
	j.TimeLimitS = seconds
	return j
}

// nodes looks for the most nodes that the job could have at once.
func (t *trial) nodes() {
	r := &t.job.Request
	if r.NodesMin < 2 || r.Tasks > 0 || r.GPUsTotal > 0 || len(r.Components) > 0 || r.Segment > 0 {
		return // Fewer nodes would have to do the same work.
	}
	with := func(n uint32) Job {
		j := t.job
		j.Request.NodesMin, j.Request.NodesMax = n, 0
		return j
	}
	least, most := uint32(0), r.NodesMin
	for least+1 < most && t.more() {
		mid := (least + most) / 2
		if t.try(with(mid)) == t.now {
			least = mid
		} else {
			most = mid
		}
	}
	if least > 0 {
		message := fmt.Sprintf("%s instead of %d", textfmt.Plural(least, "node"), r.NodesMin)
		t.keep(Change{Sentence: message, Options: fmt.Sprintf("--nodes=%d", least), Job: with(least)}, t.now)
	}
}

// loose leaves out what is asked of nodes besides their size.
func (t *trial) loose() []Change {
	var all []Change
	r := &t.job.Request
	add := func(is bool, sentence string, change func(*Request)) {
		if is {
			c := Change{Sentence: sentence, Job: t.job}
			change(&c.Job.Request)
			all = append(all, c)
		}
	}
	add(r.Whole, "nodes that it shares with others (without --exclusive)", func(r *Request) { r.Whole = false })
	add(r.Contiguous, "nodes that need not follow one another (without --contiguous)", func(r *Request) { r.Contiguous = false })
	add(r.Switches > 0 && t.now < r.SwitchesUntil, "any number of switches (without --switches)", func(r *Request) { r.Switches = 0 })
	add(r.Segment > 0, "nodes that need not be in one block (without --segment)", func(r *Request) { r.Segment = 0 })
	add(len(r.Include) > 0, "other nodes than those that it names (without --nodelist)", func(r *Request) { r.Include = nil })
	add(len(r.Exclude) > 0, "the nodes that it excludes (without --exclude)", func(r *Request) { r.Exclude = nil })
	add(r.TmpDiskMB > 0, "nodes with less temporary disk space (without --tmp)", func(r *Request) { r.TmpDiskMB = 0 })
	add(r.Constraint != "", "nodes without the features that it asks for (without --constraint)", func(r *Request) { r.Constraint = "" })
	add(!r.MixedProfiles && len(t.v.idx.profiles) > 1, "nodes with different drivers, firmware or images (--mixed-profiles)", func(r *Request) { r.MixedProfiles = true })
	add(r.MemoryAll, "a part of the memory of each node (--mem=SIZE)", func(r *Request) { r.MemoryAll = false })
	return all
}

// types asks for GPUs of any type, and of each other one.
func (t *trial) types() []Change {
	asked := t.job.Request.GPUType
	if asked == "" {
		return nil
	}
	var all []Change
	for _, typ := range t.v.idx.types {
		if typ == asked {
			continue
		}
		c := Change{Sentence: "GPUs of type " + typ, Job: t.job}
		if typ == "" {
			c.Sentence = "GPUs of any type"
		}
		c.Job.Request.GPUType = typ
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b Change) int { return cmp.Compare(a.Job.Request.GPUType, b.Job.Request.GPUType) })
	return all
}

func (t *trial) elsewhere(partitions []string) []Change {
	var all []Change
	for _, name := range partitions {
		if !slices.Contains(t.job.Partitions, name) {
			c := Change{Sentence: "partition " + name, Options: "--partition=" + name, Job: t.job}
			c.Job.Partitions = []string{name}
			all = append(all, c)
		}
	}
	return all
}

// Before counts the waiting jobs that are considered before one for a partition of it.
func (v *View) Before(id JobID) int {
	j := v.jobs[id]
	if j == nil {
		return 0
	}
	n, place := 0, v.placeIn(j)
	for _, c := range v.classes {
		if !slices.ContainsFunc(c.partitions, func(name string) bool { return slices.Contains(j.Partitions, name) }) {
			continue
		}
		i, _ := slices.BinarySearchFunc(c.queue, place, func(other *job, place position) int { return v.placeIn(other).compare(place) })
		n += i
	}
	return n
}

// Impossible says why a job, which need not be in the view, could start in none of its partitions and reservations even if all nodes were up and idle, and its quotas
// (by partition) unused; None if it could. What passes with time does not count: the wish for few switches, and profiles that differ.
func (v *View) Impossible(j Job, quotas map[string][]Quota) (why Reason) {
	if v.stale {
		v.rebuild()
	}
	j.Request = patient(j.Request)
	allowed := noReservation
	if j.Windowed {
		allowed = v.idx.reservationsFor(&class{windows: j.Windows, windowed: true})
	}
	for _, name := range j.Partitions {
		for _, in := range allowed {
			if v.partitions[name] == nil {
				continue
			}
			s := v.shapeFor(newJob(&j), v.narrowed(v.partitions[name], in))
			if s.never.Code == None && in != nil && in.shares != nil && in.confines() && !v.idx.fitsShares(s.withSpares(), in) {
				s.never = Reason{BadConstraints, fmt.Sprintf("needs %s, which is more than the cores and GPUs of reservation %s", need(&s), in.Name)}
			}
			if s.never.Code == None {
				s.never = checkPerJobLimits(quotas[name], leastUse(&s, 1)) // Apply checks the time limit.
			} else if s.never.Code != BadConstraints {
				return Reason{}
			}
			if s.never.Code == None {
				return Reason{}
			}
			why = cmp.Or(why, s.never)
		}
	}
	return why
}

// patient is a request that takes any switches and profiles.
func patient(r Request) Request {
	r.SwitchesUntil, r.MixedProfiles, r.Components = 0, true, slices.Clone(r.Components)
	for i := range r.Components {
		r.Components[i] = patient(r.Components[i])
	}
	return r
}

// narrowed returns what jobs of a reservation, or of none, can have of a partition.
func (inv *inventory) narrowed(part *partition, in *advanceReservation) *partition {
	if in == nil || !in.confines() {
		return part
	}
	p := &partition{Partition: part.Partition, within: in}
	p.Name += " within reservation " + in.Name
	p.Nodes = nil
	left := in.slots.count() - int(in.Spares) // The last are kept free.
	in.slots.each(func(slot int) bool {
		if left--; left >= 0 && part.slots.has(slot) {
			p.Nodes = append(p.Nodes, inv.idx.nodes[slot].ID)
		}
		return true
	})
	if in.Spares > 0 {
		p.Name += " without its spares"
	}
	p.count(inv.idx, inv.nodes)
	p.countUp(inv.idx)
	return p
}
