package sched

// place commits a decision to the pass.
func (p *pass) place(j *job, s *classShape, picks, spares []pick, end Time) {
	caps := s.ranked(picks)
	d := Placement{Job: j.ID, Attempt: j.Attempt, Partition: s.part.Name, Element: j.class.placed}
	if p.ask.in != nil {
		d.Window = p.ask.in.Name
	}
	for i := range picks {
		n := p.x.nodes[picks[i].slot]
		g := give(p.x, n, s.of(picks[i].component), caps[i], p.st)
		g.Component = picks[i].component
		p.take(n, &g, j.ID, end)
		d.Groups, d.Epochs = join(d.Groups, g), append(d.Epochs, n.Epoch)
	}
	for _, c := range spares {
		n := p.x.nodes[c.slot]
		g := give(p.x, n, s, c.units, p.st)
		p.take(n, &g, j.ID, end)
		g.Tasks = 0
		d.Spares, d.SpareEpochs = join(d.Spares, g), append(d.SpareEpochs, n.Epoch)
	}
	p.dec.Placements = append(p.dec.Placements, d)
	p.dec.placed[j.ID] = true
	if p.ask.own != nil {
		p.drop(p.ask.own)
		p.keepRest(p.ask.own)
	}
}

// spreadOver deals a shape's units to nodes in their order.
func spreadOver(s *shape, picks []pick) []uint32 {
	caps := make([]uint32, len(picks))
	for i := range picks {
		caps[i] = picks[i].units
	}
	s.spread(caps)
	return caps
}

// join adds the share of one node behind others.
func join(groups []Group, g Group) []Group {
	if k := len(groups) - 1; k >= 0 && sameShare(&groups[k], &g) {
		groups[k].Nodes = append(groups[k].Nodes, g.Nodes...)
		return groups
	}
	return append(groups, g)
}

func sameShare(a, b *Group) bool {
	return a.Component == b.Component && a.MemoryMB == b.MemoryMB && a.Tasks == b.Tasks && a.CPUs.Equal(b.CPUs) && a.GPUs.Equal(b.GPUs) && sameShares(a.Gres, b.Gres)
}

// give chooses the devices of one node for n units.
func give(x *index, n *node, s *classShape, units uint32, st *state) Group {
	a := s.on(n, s.share(units))
	if !s.whole {
		g := s.devices(x, n, a, st)
		if s.memoryAll {
			g.MemoryMB = n.MemoryMB
		}
		return g
	}
	g := Group{Nodes: []NodeID{n.ID}, Tasks: a.tasks, MemoryMB: a.memory, Gres: freeGres(x, n, st)}
	if s.memoryAll {
		g.MemoryMB = n.MemoryMB
	}
	g.CPUs, g.GPUs = upTo(int(n.CPUs)).without(n.UnusableCPUs), n.all.without(n.UnusableGPUs)
	switch {
	case s.memoryAll:
	case s.wholeMemory:
		g.MemoryMB = st.memory[n.slot] // Suspended claims keep theirs.
	default:
		g.MemoryMB = min(st.memory[n.slot], s.perNode+s.perCPU*uint64(g.CPUs.Count())+s.perGPU*uint64(g.GPUs.Count()))
	}
	return g
}

// take marks what a decision owns as used for the rest of the pass.
func (p *pass) take(n *node, g *Group, id JobID, end Time) {
	st, slot := p.st, n.slot
	st.cpuMasks[slot], st.gpuMasks[slot] = st.cpuMasks[slot].with(g.CPUs), st.gpuMasks[slot].with(g.GPUs)
	st.cpus[slot] -= int32(g.CPUs.Count())
	st.gpus[0][slot] -= int32(g.GPUs.Count())
	for i, t := range p.x.types[1:] {
		if m := n.byType[t]; m != nil {
			st.gpus[i+1][slot] -= int32(g.GPUs.countIn(m))
		}
	}
	if len(g.Gres) > 0 {
		st.units[slot] = plusUnits(st.units[slot], g.Gres)
		for i, units := range n.units {
			st.gres[i][slot] -= int32(unitsIn(g.Gres, p.x.pools[i].name).countIn(units))
		}
	}
	st.memory[slot] -= g.MemoryMB
	st.used[slot] += g.MemoryMB
	st.owners[slot]++
	st.mark(slot)
	h := holdOf(&Claim{Job: id, End: end}, g)
	p.later[slot] = append(p.later[slot], h)
	p.displace(slot)
}
