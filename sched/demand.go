package sched

import (
	"math"
	"slices"
)

const (
	// maxFailures bounds the failed searches that are remembered for one demand.
	maxFailures = 16
	// maxDemands bounds the cached demands, and maxReleaseTables those with a release time for every slot: 10 MB with 10,000 nodes.
	maxDemands, maxReleaseTables = 100_000, 128
	// maxChangesPerSlot bounds the log of changed slots, as a multiple of the number of slots. Beyond it, recomputing costs no more.
	maxChangesPerSlot = 4
	// tooSmall is the release time of a slot that cannot take a share even when it is empty.
	tooSmall Time = -1
)

// demandCache remembers what searches found out, for all shapes that ask the same of each node.
type demandCache struct {
	byKey map[demandKey]*demand
	// idx is the index for which byKey is valid.
	idx *index
	// pass counts passes. Failures are valid within one pass only.
	pass int
	// releaseTables counts the demands that have releases.
	releaseTables int
	// changed logs the slots whose free capacity changed. era rises when the log is cleared.
	changed []int32
	era     int
}

// demandKey is what a shape asks of each node.
type demandKey struct {
	part                    *partition
	fixed, unit, floor      amount
	maxUnits                uint32
	typ                     int
	whole, memoryAll, cores bool
	constraints             *constraints
	within                  *advanceReservation
	user                    string
}

// demand is the cache entry of one demandKey.
type demand struct {
	demandKey
	idx *index
	era int
	// failures are searches that failed in the pass with that number. Nodes only get fuller during a pass, so a search
	// that failed fails again, and so does any larger one.
	failures []failure
	pass     int
	// releases has index.releaseTime for each slot, up to date with the first seen entries of demandCache.changed.
	releases []Time
	seen     int
}

// failure is the size of a failed search, for a job that would end at the given time.
type failure struct {
	nodesMin, nodesMax, units uint32
	end                       Time
}

func failureOf(s *classShape, end Time) failure {
	f := failure{s.nodesMin, s.nodesMax, s.units, end}
	if f.nodesMax >= f.units { // More nodes would not help.
		f.nodesMax = math.MaxUint32
	}
	return f
}

// implies reports whether another search asks for at least as much, on no more nodes, for at least as long.
func (f failure) implies(o failure) bool {
	return f.nodesMin <= o.nodesMin && f.units <= o.units && f.nodesMax >= o.nodesMax && f.end <= o.end
}

// mustFail reports whether a search is bound to fail because a smaller one did in this pass.
func (d *demand) mustFail(search failure) bool {
	for _, f := range d.failures {
		if f.implies(search) {
			return true
		}
	}
	return false
}

func (d *demand) addFailure(f failure) {
	d.failures = slices.DeleteFunc(d.failures, f.implies)
	if len(d.failures) < maxFailures {
		d.failures = append(d.failures, f)
	}
}

func (c *demandCache) beginPass() { c.pass++ }

// lookup returns the entry for a shape that runs within an advance reservation, or in none.
func (c *demandCache) lookup(x *index, s *classShape, within *advanceReservation) *demand {
	d := s.demand
	if !c.isCurrent(d, x) || d.within != within {
		d = c.lookupKey(x, demandKey{
			part: s.part, fixed: s.fixed, unit: s.unit, floor: s.floor, maxUnits: s.maxUnits, typ: s.typ,
			whole: s.whole, memoryAll: s.memoryAll, cores: s.cores, constraints: s.constraints, within: within, user: s.user,
		})
		s.demand = d
	}
	if d.pass != c.pass {
		d.pass, d.failures = c.pass, d.failures[:0]
	}
	return d
}

func (c *demandCache) isCurrent(d *demand, x *index) bool {
	return d != nil && d.idx == x && d.era == c.era
}

func (c *demandCache) lookupKey(x *index, key demandKey) *demand {
	if d := c.byKey[key]; c.isCurrent(d, x) {
		return d
	}
	if c.idx != x || len(c.byKey) >= maxDemands {
		clear(c.byKey)
		c.idx, c.releaseTables = x, 0
	}
	d := &demand{demandKey: key, idx: x, era: c.era}
	c.byKey[key] = d
	return d
}

// noteChange logs that the free capacity of a slot changed. A full log invalidates the cache.
func (c *demandCache) noteChange(x *index, slot int) {
	if len(c.changed) >= maxChangesPerSlot*len(x.nodes) {
		c.changed, c.idx = c.changed[:0], nil
		c.era++
	}
	c.changed = append(c.changed, int32(slot))
}

// releaseTimes returns index.releaseTime for every slot; nil if the shape's times are not cached.
func (c *demandCache) releaseTimes(x *index, s *classShape, within *advanceReservation) []Time {
	if len(s.extra) > 0 {
		return nil
	}
	d := c.lookup(x, s, within)
	switch {
	case d.releases != nil:
		for _, slot := range c.changed[d.seen:] {
			d.releases[slot] = x.releaseTime(s, int(slot))
		}
	case c.releaseTables >= maxReleaseTables:
		return nil
	default:
		c.releaseTables++
		d.releases = make([]Time, len(x.nodes))
		for slot := range d.releases {
			d.releases[slot] = x.releaseTime(s, slot)
		}
	}
	d.seen = len(c.changed)
	return d.releases
}

// releaseTime returns when running jobs leave enough of a slot for a share of the shape: 0 if they do now, tooSmall if
// they never do.
func (x *index) releaseTime(s *classShape, slot int) Time {
	n := x.nodes[slot]
	f := x.base.capacityOf(slot, s.typ)
	f.threads = n.Cores.Threads
	if s.capacity(f) > 0 {
		return 0
	}
	owners, usedMemory := int(x.base.owners[slot]), x.base.used[slot]
	for i := range n.allocations {
		a := &n.allocations[i]
		f.addReleased(x, n, s.typ, a)
		usedMemory -= min(usedMemory, a.owned.memory)
		owners--
		if i+1 < len(n.allocations) && n.allocations[i+1].end == a.end {
			continue
		}
		if len(n.LentCPUs) > 0 {
			hasEnded := func(o *allocation) bool { return o.end <= a.end }
			f.cpus = int(x.base.cpus[slot]) + n.cpusOwnedOnlyBy(nil, hasEnded).Count()
		}
		then := f
		then.cpus, then.memory = min(f.cpus, int(n.CPUs)), min(f.memory, n.MemoryMB)
		then.idle, then.memoryWhole = owners <= 0, usedMemory == 0
		if s.capacity(then) > 0 {
			return a.end
		}
	}
	return tooSmall
}
