package sched

// soon is how much longer an overdue job is assumed to run, in milliseconds. It is being ended; more would let small jobs pass the first.
const soon Time = 1000

// ledger is the free capacity of each node during one pass: what running jobs leave, less what the pass has allocated.
// It knows nothing of reservations.
type ledger struct {
	idx  *index
	now  Time
	free *state
	// started has the allocations made in this pass, by slot.
	started map[int][]allocation
	// cpusLent is set once a job of this pass runs on the CPUs of a suspended job.
	cpusLent bool
	// hasExclusiveUsers is set if a job with Request.ExclusiveUser has nodes, or may get some.
	hasExclusiveUsers bool
}

func (v *View) newLedger(now Time, free *state) *ledger {
	return &ledger{idx: v.idx, now: now, free: free, hasExclusiveUsers: v.exclusiveUsers > 0}
}

// allocationsOn returns a slot's allocations: those of running jobs, and those made in this pass.
func (l *ledger) allocationsOn(slot int) [2][]allocation {
	return [2][]allocation{l.idx.nodes[slot].allocations, l.started[slot]}
}

// allocate marks a job's devices on one node as used for the rest of the pass.
func (l *ledger) allocate(n *node, g *Group, id JobID, end Time, t *tenant) {
	free, slot := l.free, n.slot
	free.cpuMasks[slot] = free.cpuMasks[slot].with(g.CPUs)
	free.gpuMasks[slot] = free.gpuMasks[slot].with(g.GPUs)
	free.cpus[slot] -= int32(g.CPUs.Count())
	free.gpus[0][slot] -= int32(g.GPUs.Count())
	for i, t := range l.idx.types[1:] {
		free.gpus[i+1][slot] -= int32(g.GPUs.countIn(n.byType[t]))
	}
	if len(g.Gres) > 0 {
		free.units[slot] = plusUnits(free.units[slot], g.Gres)
		for i, units := range n.units {
			free.gres[i][slot] -= int32(unitsIn(g.Gres, l.idx.pools[i].name).countIn(units))
		}
	}
	free.memory[slot] -= g.MemoryMB
	free.used[slot] += g.MemoryMB
	free.owners[slot]++
	free.mark(slot)
	if l.started == nil {
		l.started = map[int][]allocation{}
	}
	l.started[slot] = append(l.started[slot], allocationOf(&Claim{Job: id, End: end}, g, t))
}

// lendCPUs marks the CPUs that only the lenders have on a slot as free. It is called once for each lender there.
func (l *ledger) lendCPUs(slot int, lenders map[JobID]bool) {
	l.setUsedCPUs(slot, l.free.cpuMasks[slot].without(l.cpusOf(slot, lenders)), -1)
}

// reclaimCPUs undoes lendCPUs.
func (l *ledger) reclaimCPUs(slot int, lenders map[JobID]bool) {
	l.setUsedCPUs(slot, l.free.cpuMasks[slot].with(l.cpusOf(slot, lenders)), +1)
}

func (l *ledger) cpusOf(slot int, jobs map[JobID]bool) Mask {
	return l.idx.nodes[slot].cpusOwnedOnlyBy(l.started[slot], func(a *allocation) bool { return jobs[a.job] })
}

func (l *ledger) setUsedCPUs(slot int, used Mask, moreOwners int32) {
	l.free.cpuMasks[slot] = used
	l.free.cpus[slot] = int32(int(l.idx.nodes[slot].CPUs) - used.Count())
	l.free.owners[slot] += moreOwners
	l.free.mark(slot)
}

// releaseTime returns when an allocation is expected to be released, under the query's assumptions.
func (l *ledger) releaseTime(q *query, a *allocation) Time {
	switch {
	case q.victims != nil && q.victims[a.job] && !a.suspendable:
		return l.now
	case q.evicted != nil && q.evicted[a.job]:
		return l.now
	case a.end > l.now:
		return a.end
	}
	return l.now + soon
}

// appendReleaseTimes appends the release time of each allocation on a slot.
func (l *ledger) appendReleaseTimes(times []Time, q *query, slot int) []Time {
	for _, list := range l.allocationsOn(slot) {
		for i := range list {
			times = append(times, l.releaseTime(q, &list[i]))
		}
	}
	return times
}

// freeAt returns what a slot has free at a time, if every job runs to its limit and no other job starts.
// It counts GPUs of one type.
func (l *ledger) freeAt(q *query, slot, gpuType int, at Time) freeCapacity {
	n := l.idx.nodes[slot]
	f := l.free.capacityOf(slot, gpuType)
	f.threads = n.Cores.Threads
	owners, usedMemory := int(l.free.owners[slot]), l.free.used[slot]
	cpusShared := len(n.LentCPUs) > 0 || l.cpusLent
	for _, list := range l.allocationsOn(slot) {
		for i := range list {
			a := &list[i]
			switch {
			case l.releaseTime(q, a) <= at:
				f.addReleased(l.idx, n, gpuType, a)
				usedMemory -= min(usedMemory, a.owned.memory)
				owners--
			case a.suspendable && q.victims[a.job]:
				cpusShared = true
				owners--
			}
		}
	}
	if cpusShared { // A CPU with two owners is free only when both have left it.
		hasLeft := func(a *allocation) bool { return l.releaseTime(q, a) <= at || q.victims[a.job] }
		f.cpus = int(l.free.cpus[slot]) + n.cpusOwnedOnlyBy(l.started[slot], hasLeft).Count()
	}
	f.cpus, f.memory = min(f.cpus, int(n.CPUs)), min(f.memory, n.MemoryMB)
	f.idle, f.memoryWhole = owners <= 0, usedMemory == 0
	return f
}

// hasExtrasAt reports whether a shape's GRES and typed GPUs are free on a slot at a time.
func (l *ledger) hasExtrasAt(q *query, slot int, s *classShape, at Time) bool {
	n := l.idx.nodes[slot]
	for _, e := range s.extra {
		have := int(l.free.extraOn(slot, e))
		for _, list := range l.allocationsOn(slot) {
			for i := range list {
				if l.releaseTime(q, &list[i]) <= at {
					have += l.idx.extraIn(n, &list[i], e)
				}
			}
		}
		if have < int(e.count) {
			return false
		}
	}
	return true
}

// preference returns a sort key for slots, lowest first: healthy nodes before degraded ones, then the fullest.
func (l *ledger) preference(s *classShape) func(slot int) uint64 {
	return func(slot int) uint64 {
		degraded := uint64(boolInt(l.idx.degraded.has(slot)))
		return degraded<<62 | uint64(l.free.gpus[s.typ][slot])<<32 | uint64(l.free.cpus[slot])
	}
}

func (l *ledger) freeCPUs(slot int) int32 { return l.free.cpus[slot] }

// capacityOf returns what a slot has free, counting GPUs of one type. The caller fills in threads if it needs them.
func (s *state) capacityOf(slot, gpuType int) freeCapacity {
	return freeCapacity{
		cpus: int(s.cpus[slot]), gpus: int(s.gpus[gpuType][slot]), memory: s.memory[slot],
		idle: s.owners[slot] == 0, memoryWhole: s.used[slot] == 0,
	}
}

// addReleased adds the usable devices and the memory of an allocation that ends.
func (f *freeCapacity) addReleased(x *index, n *node, gpuType int, a *allocation) {
	f.cpus += int(a.owned.cpus) - a.cpus.countIn(n.UnusableCPUs)
	f.memory += a.owned.memory
	if gpuType == 0 {
		f.gpus += int(a.owned.gpus) - a.gpus.countIn(n.UnusableGPUs)
	} else {
		f.gpus += a.gpus.without(n.UnusableGPUs).countIn(n.byType[x.types[gpuType]])
	}
}

// limitTo lowers each amount to that of another capacity.
func (f *freeCapacity) limitTo(o freeCapacity) {
	f.cpus, f.gpus, f.memory = min(f.cpus, o.cpus), min(f.gpus, o.gpus), min(f.memory, o.memory)
	f.idle, f.memoryWhole = f.idle && o.idle, f.memoryWhole && o.memoryWhole
}

// cpusOwnedOnlyBy returns the usable CPUs that the selected allocations have and no other allocation has.
// started are the node's allocations of the present pass.
func (n *node) cpusOwnedOnlyBy(started []allocation, selected func(*allocation) bool) Mask {
	var owned Mask
	others := n.UnusableCPUs
	for _, list := range [2][]allocation{n.allocations, started} {
		for i := range list {
			if a := &list[i]; selected(a) {
				owned = owned.with(a.cpus)
			} else {
				others = others.with(a.cpus)
			}
		}
	}
	return owned.without(others)
}
