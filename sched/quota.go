package sched

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// quota is a bound with what this pass gave out of it.
type quota struct {
	Quota
	given Use
	// held is what is kept for jobs for which others make way.
	held []held
}

// held is what a firm promise keeps of a quota, for each of its elements.
type held struct {
	by  *promise
	use Use
}

// taken returns what a job with a promise, or none, can't have of the quota.
func (q *quota) taken(own *promise) Use {
	sum := q.Used
	sum.add(&q.given)
	for i := range q.held {
		for h, n := &q.held[i], 0; h.by != own && n <= h.by.more; n++ {
			sum.add(&h.use)
		}
	}
	return sum
}

// hold keeps what a firm promise needs of its quotas, or lets it go.
func (v *View) hold(r *promise, keep bool) {
	if !r.firm {
		return
	}
	for _, d := range v.drawsOf(r.class) {
		if d.held = slices.DeleteFunc(d.held, func(h held) bool { return h.by == r }); keep {
			use := r.use
			use.Units = d.units
			d.held = append(d.held, held{r, use})
		}
	}
}

// SetQuota adds or replaces a quota.
func (v *View) SetQuota(q Quota) {
	old := v.quotas[q.Name]
	if old == nil {
		v.quotas[q.Name] = &quota{Quota: q}
		v.quotaNames++
		v.dirty = true
	} else if old.Quota != q {
		old.Quota = q
		v.dirty = true
	}
}

// RemoveQuota forgets a quota: nothing bounds those that draw on it.
func (v *View) RemoveQuota(name string) {
	if v.quotas[name] != nil {
		delete(v.quotas, name)
		v.quotaNames++
		v.dirty = true
	}
}

// drawn is a quota that a class draws on.
type drawn struct {
	*quota
	units uint64
}

// drawsOf returns the quotas of a class.
func (v *View) drawsOf(c *class) []drawn {
	if c.quotaNames == v.quotaNames {
		return c.drawn
	}
	c.quotaNames, c.drawn = v.quotaNames, c.drawn[:0]
	for _, d := range c.draws {
		if q := v.quotas[d.Quota]; q != nil {
			c.drawn = append(c.drawn, drawn{q, d.Units})
		}
	}
	return c.drawn
}

// plus adds up; sums that are too large stay at the largest number.
func plus(a, b uint64) uint64 {
	if sum, carry := bits.Add64(a, b, 0); carry == 0 {
		return sum
	}
	return NoLimit
}

func times(a, b uint64) uint64 {
	if high, low := bits.Mul64(a, b); high == 0 {
		return low
	}
	return NoLimit
}

func (u *Use) add(o *Use) {
	u.Jobs, u.Nodes, u.CPUs, u.GPUs, u.MemoryMB = plus(u.Jobs, o.Jobs), plus(u.Nodes, o.Nodes), plus(u.CPUs, o.CPUs), plus(u.GPUs, o.GPUs), plus(u.MemoryMB, o.MemoryMB)
	u.Units, u.GPUSeconds, u.CPUSeconds = plus(u.Units, o.Units), plus(u.GPUSeconds, o.GPUSeconds), plus(u.CPUSeconds, o.CPUSeconds)
}

// measure is one of the things that a quota bounds.
type measure struct {
	of   func(u *Use) uint64
	word string
	// each divides the number for the sentence.
	each uint64
}

var measures = []measure{
	{func(u *Use) uint64 { return u.Jobs }, "job", 1},
	{func(u *Use) uint64 { return u.Nodes }, "node", 1},
	{func(u *Use) uint64 { return u.CPUs }, "CPU", 1},
	{func(u *Use) uint64 { return u.GPUs }, "GPU", 1},
	{func(u *Use) uint64 { return u.MemoryMB }, "MiB of memory", 1},
	{func(u *Use) uint64 { return u.Units }, "unit", 1},
	{func(u *Use) uint64 { return u.GPUSeconds }, "GPU-hour", 3600},
	{func(u *Use) uint64 { return u.CPUSeconds }, "CPU-hour", 3600},
}

func (m *measure) say(n uint64) string {
	word := m.word
	if n/m.each != 1 || n%m.each != 0 {
		if word != "MiB of memory" {
			word += "s"
		}
	}
	if tenth := n % m.each * 10 / m.each; tenth > 0 {
		return fmt.Sprintf("%d.%d %s", n/m.each, tenth, word)
	}
	return fmt.Sprintf("%d %s", n/m.each, word)
}

// over returns the reason of a job that a quota has no room for now; None if it fits. What its sentence says before the semicolon does not change with
// the use.
func (q *quota) over(need *Use, own *promise) Reason {
	taken := q.taken(own)
	for i := range measures {
		m := &measures[i]
		most := m.of(&q.Most)
		if most == NoLimit {
			continue
		}
		used, asked := m.of(&taken), m.of(need)
		if asked == 0 || plus(used, asked) <= most {
			continue
		}
		what := m.say(asked)
		if asked == NoLimit {
			what = "an unlimited time"
		}
		form := "needs %s; %s may have %s at a time; %s in use"
		if m.each > 1 {
			form = "needs %s; %s may use %s in all; %s used or promised to its jobs"
		}
		return Reason{q.Code, fmt.Sprintf(form, what, q.Name, m.say(most), m.say(used))}
	}
	return Reason{}
}

// sameStem tells whether two sentences about a quota differ only in the use.
func sameStem(a, b Reason) bool {
	i := strings.LastIndexByte(b.Sentence, ';')
	return a.Code == b.Code && i >= 0 && strings.HasPrefix(a.Sentence, b.Sentence[:i+1])
}

// leastUse is what a job has at least.
func leastUse(s *classShape, limitS uint32) Use {
	if s.parts != nil {
		sum := Use{}
		for i := range s.parts {
			part := leastUse(&s.parts[i], 0)
			part.Jobs, part.GPUSeconds, part.CPUSeconds = 0, 0, 0
			sum.add(&part)
		}
		sum.Jobs = 1
		return inTime(sum, limitS)
	}
	all := s.inAll()
	n := uint64(all.nodesMin)
	return inTime(Use{
		Jobs: 1, Nodes: n, CPUs: n*uint64(all.fixed.cpus) + uint64(all.units)*uint64(all.unit.cpus),
		GPUs:     n*uint64(all.fixed.gpus) + uint64(all.units)*uint64(all.unit.gpus),
		MemoryMB: n*all.fixed.memory + uint64(all.units)*all.unit.memory,
	}, limitS)
}

// inTime adds the seconds that follow from the time limit.
func inTime(u Use, limitS uint32) Use {
	seconds := uint64(limitS)
	if limitS == Unlimited || limitS == 0 {
		seconds = NoLimit
	}
	u.GPUSeconds, u.CPUSeconds = times(u.GPUs, seconds), times(u.CPUs, seconds)
	return u
}

// useOf is what a job has with these nodes.
func (p *pass) useOf(s *classShape, own, spares []pick, limitS uint32) Use {
	u := Use{Jobs: 1}
	add := func(picks []pick, units []uint32) {
		for i := range picks {
			n, s := p.x.nodes[picks[i].slot], s.of(picks[i].component)
			a := s.share(units[i])
			if s.whole {
				a.cpus, a.gpus = uint32(upTo(int(n.CPUs)).without(n.UnusableCPUs).Count()), uint32(n.all.without(n.UnusableGPUs).Count())
				a.memory = min(n.MemoryMB, s.perNode+s.perCPU*uint64(a.cpus)+s.perGPU*uint64(a.gpus))
			}
			if s.memoryAll || s.whole && s.wholeMemory {
				a.memory = n.MemoryMB
			}
			u.add(&Use{Nodes: 1, CPUs: uint64(a.cpus), GPUs: uint64(a.gpus), MemoryMB: a.memory})
		}
	}
	sorted := slices.Clone(own)
	add(sorted, s.ranked(sorted))
	units := make([]uint32, len(spares))
	for i := range spares {
		units[i] = spares[i].units
	}
	add(spares, units)
	return inTime(u, limitS)
}

// within returns the shape cut to the number of nodes that the quotas of a class have room for, or the reason if one has no room for it at all.
func (p *pass) within(c *class, s *classShape, limitS uint32) (*classShape, Reason) {
	draws := p.v.drawsOf(c)
	if len(draws) == 0 {
		return s, Reason{}
	}
	need := leastUse(s, limitS)
	most := uint64(s.nodesMax)
	for _, d := range draws {
		need.Units = d.units
		if why := d.over(&need, p.ask.own); why.Code != None {
			return nil, why
		}
		if d.Most.Nodes != NoLimit {
			most = min(most, d.Most.Nodes-d.taken(p.ask.own).Nodes-(need.Nodes-uint64(s.nodesMin)))
		}
	}
	if most < uint64(s.nodesMax) {
		fewer := *s
		fewer.nodesMax = max(uint32(most), s.nodesMin)
		return &fewer, Reason{}
	}
	return s, Reason{}
}

// exceeds says which quota of a class has no room for a use; None if all have.
func (p *pass) exceeds(c *class, use Use) Reason {
	for _, d := range p.v.drawsOf(c) {
		use.Units = d.units
		if why := d.over(&use, p.ask.own); why.Code != None {
			return why
		}
	}
	return Reason{}
}

// draw counts a placement against its quotas, or says which of them has no room for it: then nothing is counted.
func (p *pass) draw(c *class, use *Use) Reason {
	if why := p.exceeds(c, *use); why.Code != None {
		return why
	}
	for _, d := range p.v.drawsOf(c) {
		use.Units = d.units
		d.given.add(use)
	}
	return Reason{}
}
