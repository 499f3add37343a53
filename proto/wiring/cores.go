package wiring

import "math/bits"

// Cores says which CPUs of a node, as its kernel numbers them, are threads of one core.
type Cores struct {
	// Threads of each core; 0 means 1.
	Threads int
	// Stride is the difference between the numbers of a core's threads: 1 where they are side by side, the number of cores where the
	// first threads of all come first. 0 means that it is not known.
	Stride int
}

// First returns the lowest CPU of the core that a CPU is a thread of; the CPU itself if that is not known.
func (c Cores) First(cpu int) int {
	if c.Threads < 2 || c.Stride < 1 {
		return cpu
	}
	return cpu - cpu%(c.Stride*c.Threads) + cpu%c.Stride
}

// Pick chooses n of the free CPUs, or all if they are fewer, so that few cores are shared with others: whole cores, then threads of
// cores that are partly taken, then those of one more; the lowest of each first. Bit i of word w is CPU 64w+i.
func (c Cores) Pick(free []uint64, n int) []uint64 {
	picked := make([]uint64, len(free))
	take := func(cpu int) {
		picked[cpu>>6] |= 1 << (cpu & 63)
		n--
	}
	// each visits the CPUs that are left, for as long as so many are needed.
	each := func(needed int, visit func(cpu int)) {
		for w, word := range free {
			for ; word != 0 && n >= needed; word &= word - 1 {
				if picked[w]&word&-word == 0 {
					visit(w<<6 + bits.TrailingZeros64(word))
				}
			}
		}
	}
	if c.Threads < 2 || c.Stride < 1 {
		each(1, take)
		return picked
	}
	takeCore := func(cpu int) {
		if c.whole(free, cpu) {
			for i := range min(n, c.Threads) {
				take(cpu + i*c.Stride)
			}
		}
	}
	each(c.Threads, takeCore)
	each(1, func(cpu int) {
		if !c.whole(free, cpu) {
			take(cpu)
		}
	})
	each(1, takeCore)
	return picked
}

// whole tells whether all threads of a CPU's core are free.
func (c Cores) whole(free []uint64, cpu int) bool {
	for i := range c.Threads {
		if t := c.First(cpu) + i*c.Stride; t>>6 >= len(free) || free[t>>6]&(1<<(t&63)) == 0 {
			return false
		}
	}
	return true
}
