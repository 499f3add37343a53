package sched

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"sort"
	"strings"
)

// quota is a bound with what this pass gave out of it.
type quota struct {
	Quota
	// placed are the jobs of this pass, given is their sum.
	placed []tenure
	given  Use
	// held is what is kept for jobs for which others make way.
	held []held
	// earmarks are those of the jobs that had their turn; peak has the most that is taken beside any, of each measure.
	earmarks []earmark
	peak     Use
	// waiters are the first that wait for it.
	waiters []waiter
}

// lack is a use for which a quota had no room.
type lack struct {
	of  *quota
	use Use
	// draws are all quotas of the job there.
	draws []drawn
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
	for _, d := range v.drawsIn(r.class, r.partition) {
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
	units     uint64
	partition string
}

// drawsIn returns the quotas of a class in one of its partitions.
func (v *View) drawsIn(c *class, partition string) []drawn {
	if c.quotaNames != v.quotaNames {
		c.quotaNames, c.drawn = v.quotaNames, c.drawn[:0]
		for _, d := range c.draws {
			if q := v.quotas[d.Quota]; q != nil {
				c.drawn = append(c.drawn, drawn{q, d.Units, d.Partition})
			}
		}
	}
	if elsewhere := func(d drawn) bool { return d.partition != "" && d.partition != partition }; slices.ContainsFunc(c.drawn, elsewhere) {
		return slices.DeleteFunc(slices.Clone(c.drawn), elsewhere)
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

// raise makes each number at least that of another use.
func (u *Use) raise(o *Use) {
	u.Jobs, u.Nodes, u.CPUs, u.GPUs = max(u.Jobs, o.Jobs), max(u.Nodes, o.Nodes), max(u.CPUs, o.CPUs), max(u.GPUs, o.GPUs)
	u.MemoryMB, u.Units = max(u.MemoryMB, o.MemoryMB), max(u.Units, o.Units)
}

// numbers are in the order of measures.
func (u *Use) numbers() [len(measures)]uint64 {
	return [...]uint64{u.Jobs, u.Nodes, u.CPUs, u.GPUs, u.MemoryMB, u.Units, u.GPUSeconds, u.CPUSeconds}
}

// measure is one of the things that a quota bounds.
type measure struct {
	at   int
	word string
	// each divides the number for the sentence.
	each uint64
}

var measures = [...]measure{{0, "job", 1}, {1, "node", 1}, {2, "CPU", 1}, {3, "GPU", 1}, {4, "MiB of memory", 1}, {5, "unit", 1}, {6, "GPU-hour", 3600}, {7, "CPU-hour", 3600}}

func (m *measure) of(u *Use) uint64 { return u.numbers()[m.at] }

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

// lacks returns of what a quota has too little for a need beside what is taken; nil if it has room.
func (q *quota) lacks(taken, need *Use) *measure {
	most, used := q.Most.numbers(), taken.numbers()
	for i, asked := range need.numbers() {
		if asked > 0 && plus(used[i], asked) > most[i] {
			return &measures[i]
		}
	}
	return nil
}

// over returns the reason of the present job if a quota has no room for it now; None if it fits. Earmarks do not stop one for whom way
// is being made.
func (p *pass) over(q *quota, need *Use) Reason {
	if why := q.beyond(need); why.Code != None {
		return why
	}
	taken := q.taken(p.ask.own)
	s := shortage{of: q, in: q.lacks(&taken, need)}
	if s.in == nil && !p.ask.firm {
		var e *earmark
		if e, s.in = q.delayed(&tenure{end: p.endAt(p.now), use: need.atATime(need.Units)}, p.now); e != nil {
			s.behind = e.job
		}
	}
	if s.in == nil {
		return Reason{}
	}
	s.asked, s.used = s.in.of(need), s.in.of(&taken)
	sentence, known := p.shortages[s]
	if !known {
		sentence = s.String()
		p.shortages[s] = sentence
	}
	return Reason{q.Code, sentence}
}

// beyond says of what a job would have more than one may; None if of nothing.
func (q *Quota) beyond(need *Use) Reason {
	if !q.BoundsEach {
		return Reason{}
	}
	for i, most := range q.Each.numbers() {
		if m := &measures[i]; m.of(need) > most {
			return Reason{q.Code, fmt.Sprintf("%s allows %s for a job, and this one would have %d", q.Name, m.say(most), m.of(need))}
		}
	}
	return Reason{}
}

// beyondAny does so for several quotas.
func beyondAny(quotas []Quota, need Use) (why Reason) {
	for i := range quotas {
		why = cmp.Or(why, quotas[i].beyond(&need))
	}
	return why
}

// shortage is what many jobs are told alike.
type shortage struct {
	of          *quota
	in          *measure
	asked, used uint64
	// behind is the job for which the rest is earmarked; 0 if there is no rest.
	behind JobID
}

// String is the sentence. What it says before the last semicolon does not change with the use.
func (s shortage) String() string {
	what, most, used := s.in.say(s.asked), s.in.say(s.in.of(&s.of.Most)), s.in.say(s.used)
	if s.asked == NoLimit {
		what = "an unlimited time"
	}
	switch {
	case s.in.each > 1:
		return fmt.Sprintf("needs %s; %s may use %s in all; %s used or promised to its jobs", what, s.of.Name, most, used)
	case s.behind != 0:
		return fmt.Sprintf("needs %s; %s may have %s at a time; %s in use, and job %d comes first", what, s.of.Name, most, used, s.behind)
	}
	return fmt.Sprintf("needs %s; %s may have %s at a time; %s in use", what, s.of.Name, most, used)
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
	n, use := uint64(all.fewest()), Use{}
	if all.uneven != nil {
		for i := range all.nodesMin {
			use.count(all.share(i), 1)
		}
	} else {
		use.count(all.fixed, n)
		use.count(all.unit, uint64(all.units))
	}
	whole := Use{Jobs: 1, Nodes: n}
	whole.count(s.unasked, n)
	use.raise(&whole)
	return inTime(use, limitS)
}

// count adds an amount so many times.
func (u *Use) count(a amount, n uint64) {
	u.add(&Use{CPUs: n * uint64(a.cpus), GPUs: n * uint64(a.gpus), MemoryMB: n * a.memory})
}

// unasked returns what the smallest nodes that a shape could have give to it as a whole.
func (x *index) unasked(s *classShape) (least amount) {
	first := true
	for k, kind := range x.kinds {
		if !s.whole && !s.memoryAll || s.part.upN[k] == 0 || x.capacity(k, s) == 0 {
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
		least = amount{0, min(least.cpus, a.cpus), min(least.gpus, a.gpus), min(least.memory, a.memory)}
	}
	return least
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
			a := s.on(n, s.share(units[i]))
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

// within says which quota of a class has no room for the least that a shape takes; None if all have.
func (p *pass) within(c *class, s *classShape) Reason {
	if len(c.draws) == 0 {
		return Reason{}
	}
	return p.exceeds(p.v.drawsIn(c, s.part.Name), leastUse(s, c.limitS))
}

// affordable returns a shape with as many of some nodes as the quotas of a class have room for, where they have none for all; nil if it can't do with so few.
func (p *pass) affordable(c *class, s *classShape, own, spares []pick) *classShape {
	if s.units > 0 || s.parts != nil {
		return nil // It has as few as will do.
	}
	n := sort.Search(min(len(own), int(s.nodesMax))-int(s.nodesMin), func(i int) bool {
		return p.exceeds(p.v.drawsIn(c, s.part.Name), p.useOf(s, own[:int(s.nodesMin)+i], spares, c.limitS)).Code != None
	})
	if n == 0 {
		return nil
	}
	fewer := *s
	fewer.nodesMax = s.nodesMin + uint32(n) - 1
	return &fewer
}

// exceeds says which of some quotas has no room for a use, and notes the lack; None if all have.
func (p *pass) exceeds(draws []drawn, use Use) Reason {
	for _, d := range draws {
		use.Units = d.units
		if why := p.over(d.quota, &use); why.Code != None {
			p.lack = lack{d.quota, use, draws}
			return why
		}
	}
	return Reason{}
}

// draw counts a placement against its quotas, or says which of them has no room for it: then nothing is counted.
func (p *pass) draw(draws []drawn, use *Use) Reason {
	if why := p.exceeds(draws, *use); why.Code != None {
		return why
	}
	for _, d := range draws {
		use.Units = d.units
		d.given.add(use)
		t := tenure{p.ask.place.id, p.endAt(p.now), use.atATime(d.units)}
		d.placed = append(d.placed, t)
		d.beside(&t, p.now)
	}
	return Reason{}
}
