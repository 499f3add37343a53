package sched

import (
	"fmt"
	"math/bits"
	"slices"
)

// plus is saturating addition.
func plus(a, b uint64) uint64 {
	if sum, carry := bits.Add64(a, b, 0); carry == 0 {
		return sum
	}
	return NoLimit
}

// times is saturating multiplication.
func times(a, b uint64) uint64 {
	if high, low := bits.Mul64(a, b); high == 0 {
		return low
	}
	return NoLimit
}

func (u *Use) add(o *Use) {
	u.Jobs = plus(u.Jobs, o.Jobs)
	u.Nodes = plus(u.Nodes, o.Nodes)
	u.CPUs = plus(u.CPUs, o.CPUs)
	u.GPUs = plus(u.GPUs, o.GPUs)
	u.MemoryMB = plus(u.MemoryMB, o.MemoryMB)
	u.Units = plus(u.Units, o.Units)
	u.GPUSeconds = plus(u.GPUSeconds, o.GPUSeconds)
	u.CPUSeconds = plus(u.CPUSeconds, o.CPUSeconds)
}

// addAmount adds an amount n times.
func (u *Use) addAmount(a amount, n uint64) {
	u.add(&Use{CPUs: n * uint64(a.cpus), GPUs: n * uint64(a.gpus), MemoryMB: n * a.memory})
}

// raise lifts each number but the seconds to at least that of another use.
func (u *Use) raise(o *Use) {
	u.Jobs = max(u.Jobs, o.Jobs)
	u.Nodes = max(u.Nodes, o.Nodes)
	u.CPUs = max(u.CPUs, o.CPUs)
	u.GPUs = max(u.GPUs, o.GPUs)
	u.MemoryMB = max(u.MemoryMB, o.MemoryMB)
	u.Units = max(u.Units, o.Units)
}

// withUnits returns the use with this many units of a licence.
func (u Use) withUnits(units uint64) Use {
	u.Units = units
	return u
}

// concurrent is withUnits without the seconds: only what a job returns when it ends.
func (u Use) concurrent(units uint64) Use {
	u.Units, u.GPUSeconds, u.CPUSeconds = units, 0, 0
	return u
}

// forTimeLimit returns the use with the seconds that follow from a time limit.
func (u Use) forTimeLimit(limitS uint32) Use {
	seconds := uint64(limitS)
	if limitS == Unlimited || limitS == 0 {
		seconds = NoLimit
	}
	u.GPUSeconds, u.CPUSeconds = times(u.GPUs, seconds), times(u.CPUs, seconds)
	return u
}

// numbers returns the fields in the order of measures.
func (u *Use) numbers() [len(measures)]uint64 {
	return [...]uint64{u.Jobs, u.Nodes, u.CPUs, u.GPUs, u.MemoryMB, u.Units, u.GPUSeconds, u.CPUSeconds}
}

// measure is one of the things that a quota limits.
type measure struct {
	index            int
	singular, plural string
	// divisor converts a number to the unit of messages.
	divisor uint64
}

var measures = [...]measure{
	{0, "job", "jobs", 1},
	{1, "node", "nodes", 1},
	{2, "CPU", "CPUs", 1},
	{3, "GPU", "GPUs", 1},
	{4, "MiB of memory", "MiB of memory", 1},
	{5, "unit", "units", 1},
	{6, "GPU-hour", "GPU-hours", 3600},
	{7, "CPU-hour", "CPU-hours", 3600},
}

var nodesMeasure = &measures[1]

func (m *measure) of(u *Use) uint64 { return u.numbers()[m.index] }

func (m *measure) isTime() bool { return m.divisor > 1 }

func (m *measure) format(n uint64) string {
	word := m.plural
	if n == m.divisor {
		word = m.singular
	}
	if tenths := n % m.divisor * 10 / m.divisor; tenths > 0 {
		return fmt.Sprintf("%d.%d %s", n/m.divisor, tenths, word)
	}
	return fmt.Sprintf("%d %s", n/m.divisor, word)
}

// leastUse returns the least that a shape counts against a quota, on whichever nodes it runs.
func leastUse(s *classShape, limitS uint32) Use {
	var use Use
	if s.parts != nil {
		for i := range s.parts {
			part := leastUse(&s.parts[i], 0)
			use.add(&part)
		}
		use.Jobs = 1
		return use.forTimeLimit(limitS)
	}
	all := s.withSpares()
	nodes := uint64(all.fewestNodes())
	if all.uneven != nil {
		for i := range all.nodesMin {
			use.addAmount(all.share(i), 1)
		}
	} else {
		use.addAmount(all.fixed, nodes)
		use.addAmount(all.unit, uint64(all.units))
	}
	var ofTasks Use
	ofTasks.addAmount(all.floor, nodes)
	use.raise(&ofTasks)
	floor := Use{Jobs: 1, Nodes: nodes}
	floor.addAmount(s.unasked, nodes)
	use.raise(&floor)
	return use.forTimeLimit(limitS)
}

// leastImplicitAmount returns the least that a shape gets of a node because it takes the whole node or all its memory.
func (x *index) leastImplicitAmount(s *classShape) (least amount) {
	if !s.whole && !s.memoryAll {
		return amount{}
	}
	first := true
	for k, kind := range x.kinds {
		if s.part.upN[k] == 0 || x.capacity(k, s) == 0 {
			continue
		}
		var a amount
		if s.whole {
			a.cpus, a.gpus = uint32(kind.cpus), uint32(kind.gpus[0])
		}
		if s.memoryAll || s.wholeMemory {
			a.memory = kind.memory
		}
		if first {
			least, first = a, false
		}
		least = amount{cpus: min(least.cpus, a.cpus), gpus: min(least.gpus, a.gpus), memory: min(least.memory, a.memory)}
	}
	return least
}

// useOf returns what a job counts against its quotas on the picked nodes.
func (x *index) useOf(s *classShape, own, spares []pick, limitS uint32) Use {
	use := Use{Jobs: 1, Nodes: uint64(len(own) + len(spares))}
	own = slices.Clone(own)
	units := s.ranked(own)
	for i, p := range own {
		use.addAmount(s.of(p.component).chargedOn(x.nodes[p.slot], units[i]), 1)
	}
	for _, p := range spares {
		use.addAmount(s.of(p.component).chargedOn(x.nodes[p.slot], p.units), 1)
	}
	return use.forTimeLimit(limitS)
}

// chargedOn returns what this many units of the shape count for on a node.
func (s *shape) chargedOn(n *node, units uint32) amount {
	a := s.on(n, s.share(units))
	if s.whole {
		a.cpus, a.gpus = uint32(n.usableCPUs().Count()), uint32(n.usableGPUs().Count())
		a.memory = min(n.MemoryMB, s.perNode+s.perCPU*uint64(a.cpus)+s.perGPU*uint64(a.gpus))
	}
	if s.memoryAll || (s.whole && s.wholeMemory) {
		a.memory = n.MemoryMB
	}
	return a
}
