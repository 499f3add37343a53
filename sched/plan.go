package sched

import (
	"container/heap"
	"maps"
	"slices"
	"sort"
)

// Decisions are what a pass decided.
type Decisions struct {
	// Placements in the order in which they were decided: each holds only if those before it do.
	Placements []Placement
	// Considered is the number of jobs tried against the nodes.
	Considered int
	// Complete is false if the pass stopped at one of its Limits and not every job has had its turn since the view changed last: the next
	// Plan goes on with those behind the limit. It tells of all passes since that change, not only of this one.
	Complete bool
	// Settled is false if jobs that were promised no time yet may get one without any further change: the next Plan goes on with that. It is less urgent than what
	// Complete tells of.
	Settled bool
	// NextWake is when a job that waits for its time may be considered, or one begins as promised; Never if there is none.
	NextWake Time
	// Reservations tells when and where blocked jobs are promised to start, in their order.
	Reservations []Reservation
	// Preemptions are claims that make way for jobs that can't start otherwise.
	Preemptions []Preemption
	// Releases are jobs that keep nodes in vain or for too long: these are to be given back. Defer them until that can be seen.
	Releases []JobID
	// Promised are free nodes that were chosen for jobs that keep nodes. They are to be given to nobody else, also where the caller places something
	// by itself.
	Promised []NodeID

	view   *View
	placed map[JobID]bool
}

// Reservation is the promise to a job that did not fit: its nodes by the time that running jobs' limits give them back. It gets no later, unless
// something gets worse; the job may start earlier.
type Reservation struct {
	Job       JobID
	Partition string
	// Start is Never if a job without a time limit stands in the way.
	Start Time
	// Nodes must not be changed.
	Nodes []NodeID
	// Further tells that it is for another element of the same array as the one before it.
	Further bool
}

// pass is one run of the planner.
type pass struct {
	v      *View
	x      *index
	st     *state
	now    Time
	limits Limits
	work   int
	// ask is the job for which nodes are looked for.
	ask asker
	// closed has the slots that reservations keep from it now, closures the same for those that run in none; see closedNow.
	closed   bitset
	closures map[int]bitset
	// booked has what promises take, by slot; shaded tells that they are summed up, see shadows. noGPU and noCPU have slots of which they leave nothing now.
	booked       [][]booking
	shaded       bool
	noGPU, noCPU bitset
	// makeWay are the claims that could make way, goes those that do by decision of this pass, and gone those without which room is looked for.
	makeWay    []yielder
	goes, gone map[JobID]bool
	preempts   int
	// leaving are claims that are gone as well, because they make way for the present job.
	leaving map[JobID]bool
	// loans counts the jobs for which CPUs to borrow were looked for; borrowed tells that one got some.
	loans    int
	borrowed bool
	// lack is the last that a quota had no room for; shortages has the sentences about such.
	lack      lack
	shortages map[shortage]string
	// prospects counts the jobs that wait for a quota and for which nodes were looked for.
	prospects int
	// barred has those that reservations keep from the present job.
	barred bitset
	// firsts counts promises to the first job of a partition, refreshed those that were looked for again. stale tells that some were not.
	firsts, refreshed int
	stale             bool
	// furthers counts promises to elements behind the first of an array. They have a bound of their own, and take none away from jobs.
	furthers int
	// later has claims decided in this pass, by slot.
	later map[int][]hold
	dec   *Decisions
	sweep sweep
	// keeps are the jobs that keep nodes and have not had their turn, in their order.
	keeps []*job
}

// scratch is memory that passes use again.
type scratch struct {
	st                  state
	candidates, blocked bitset
	picks               []pick
	counts              []int
	booked              [][]booking
	shade               []shadow
	candidatesAt        []candidate
	keys                []classAt
	idle, queue         []*class
}

// Plan decides which waiting jobs start now. It takes the view as it is, changes nothing that a caller can see but Dirty, and stops at the
// limits. A job that was placed stays in the view until the caller takes it out or plans it again.
func (v *View) Plan(now Time, limits Limits) *Decisions {
	v.wakeUp(now)
	if v.stale {
		v.rebuild()
	}
	p := &pass{v: v, x: v.idx, st: &v.work.st, now: now, limits: limits, later: map[int][]hold{}, closures: map[int]bitset{}, goes: map[JobID]bool{},
		shortages: map[shortage]string{}, dec: &Decisions{view: v, placed: map[JobID]bool{}}}
	v.passes++
	v.begin()
	p.st.copyFrom(&v.idx.base)
	if words := len(newBitset(len(p.x.nodes))); len(v.work.candidates) != words {
		v.work.candidates, v.work.blocked = make(bitset, words), make(bitset, words)
	}
	for _, q := range v.quotas {
		*q = quota{Quota: q.Quota, placed: q.placed[:0], earmarks: q.earmarks[:0]}
	}
	for _, part := range v.partitions {
		part.head, part.behind, part.closed = 0, "", false
	}
	p.keeps = v.keepers()
	queue := v.order()
	p.load()
	for _, j := range p.keeps {
		if j.way == j.Attempt { // Its turn is before that of those who left for it, whatever their place.
			p.resume(j.placeOf())
		}
	}
	if !limits.OnlyKeepers {
		p.run(queue)
	}
	p.resume(position{^uint64(0), ^JobID(0), 0})
	p.settle()
	p.dec.NextWake = v.NextWake()
	v.dirty, v.reuse = false, len(p.dec.Placements) == 0
	return p.dec
}

// order returns the classes that have a job to consider, by the order of their first jobs.
func (v *View) order() []*class {
	keys, idle := v.work.keys[:0], v.work.idle[:0]
	for at, c := range v.ranked {
		if c.ranked = c.members > 0; !c.ranked {
			continue
		}
		c.cursor, c.blocked = 0, false
		c.turnTo(0)
		if !v.reuse {
			c.verdict = verdict{first: Reason{Code: Priority}, rest: Reason{Code: Priority}}
		}
		if len(c.queue) == 0 {
			idle = append(idle, c)
			continue
		}
		c.headRank, c.headID = c.frontRank, c.frontID
		keys = append(keys, classAt{c.position(), int32(at)})
	}
	slices.SortFunc(keys, func(a, b classAt) int { return a.compare(b.position) })
	sorted := v.work.queue[:0]
	for _, k := range keys {
		sorted = append(sorted, v.ranked[k.at])
	}
	// The next pass finds them nearly sorted.
	n := copy(v.ranked, sorted)
	n += copy(v.ranked[n:], idle)
	clear(v.ranked[n:])
	v.ranked = v.ranked[:n]
	v.work.keys, v.work.idle, v.work.queue = keys, idle, sorted
	return sorted
}

// classAt is a class by its place in View.ranked: compact keys sort several times faster than pointers.
type classAt struct {
	position
	at int32
}

// run considers jobs in order until all had their turn or a limit is reached. Most classes are done with their first job; those of which
// one was placed wait for their next turn in a heap beside.
func (p *pass) run(queue []*class) {
	var again classQueue
	p.beginSweep()
	for len(queue) > 0 || len(again) > 0 {
		later := len(again) > 0 && (len(queue) == 0 || headBefore(again[0], queue[0]))
		var c *class
		if later {
			c = again[0]
		} else {
			c = queue[0]
		}
		if len(p.keeps) > 0 {
			p.resume(c.position())
		}
		turn := p.turn(c)
		if turn == turnEnds {
			return
		}
		if later {
			heap.Pop(&again)
		} else {
			queue = queue[1:]
		}
		if turn == turnSkips {
			if p.limits.Policy != Promises {
				continue
			}
			// Its first did not fit in a pass before; one behind may have its turn for a promise.
			c.turnTo(sort.Search(len(c.queue), func(i int) bool { return c.queue[i].placeOf().compare(p.sweep.from) >= 0 }))
			c.blocked = true
			p.enqueue(&again, c)
			continue
		}
		switch p.consider(c) {
		case outcomePlaced:
			c.placed++
			if c.element++; c.element >= c.queue[c.next].Elements {
				c.turnTo(c.next + 1)
			}
			if !c.blocked {
				c.cursor = c.next
			}
		case outcomeBlocked:
			c.turnTo(c.next + 1)
			c.blocked = true
		case outcomeFurther:
			c.blocked = true
		case outcomeDone:
			continue
		}
		p.enqueue(&again, c)
	}
	p.endSweep()
}

// enqueue has a class wait for the turn of its next job, if it has one.
func (p *pass) enqueue(again *classQueue, c *class) {
	if c.next < len(c.queue) {
		c.headRank, c.headID = c.queue[c.next].rank(), c.queue[c.next].ID
		heap.Push(again, c)
	}
}

// outcome is what became of a class's turn.
type outcome uint8

const (
	// outcomeDone: nothing behind the job can start, nor get a promise.
	outcomeDone outcome = iota
	outcomePlaced
	// outcomeBlocked: the next job may get a promise too, or have one.
	outcomeBlocked
	// outcomeFurther: so may a further element of the same array, whose turn it is now.
	outcomeFurther
)

// consider tries the next job of a class in its partitions. If it does not fit then nothing behind it in its class does, unless it was promised
// nodes.
func (p *pass) consider(c *class) outcome {
	j := c.front
	if c.next > 0 {
		j = c.queue[c.next]
	}
	p.ask = asker{place: c.position(), limitS: c.limitS}
	p.ask.place.element = c.element
	p.ask.own = p.promiseOf(p.ask.place)
	p.ask.firm = p.ask.own != nil && p.ask.own.firm
	shapes := p.v.shapesOf(c, j)
	if c.blocked && p.ask.own == nil {
		return p.follow(c, j, shapes)
	}
	p.dec.Considered++
	c.verdict.known = true
	end := endOf(p.now, c.limitS)
	possible, waits, over := false, false, Reason{}
	for i := range shapes {
		s := &shapes[i]
		s.over = false
		if s.never.Code != None {
			continue
		}
		possible = true
		why := p.within(c, s)
		if why.Code == None && !s.part.closed {
			for _, in := range p.berthsFor(c, p.ask.own) {
				p.inWindow(in)
				if c.preempts && slices.ContainsFunc(p.v.promises, func(r *promise) bool { return p.passes(j, r) && p.heeds(r) }) {
					p.ask.passing = j
				}
				placed := false
				if placed, why = p.try(c, j, s, p.fitAtHome(s, end), end); placed {
					return outcomePlaced
				}
				p.ask.passing = nil
			}
		}
		if why.Code != None {
			if s.over = !p.nodesComeLast(c, j, s); s.over || !c.windowed && p.fit(s, end) != nil {
				over = why
			}
		}
		waits = waits || !s.over
	}
	if !possible {
		r := worst(shapes)
		c.verdict = verdict{known: true, first: r, rest: r}
		return outcomeDone
	}
	if r := p.outlasts(c, shapes); r.Code != None { // It blocks nobody.
		c.verdict = verdict{known: true, first: r, rest: r}
		return outcomeDone
	}
	if !waits {
		return p.await(c, over)
	}
	if c.preempts && p.borrow(c, j, shapes, end) {
		return outcomePlaced
	}
	blocked := p.block(c, j, shapes)
	if over.Code != None && !c.blocked && len(shapes) == 1 { // Its nodes were free sooner than expected.
		c.verdict.first = over
	}
	return blocked
}

// follow is the turn of a job without a promise behind one of its class that did not fit.
func (p *pass) follow(c *class, j *job, shapes []classShape) outcome {
	over := Reason{}
	for i := range shapes {
		if s := &shapes[i]; s.never.Code == None {
			if over = p.within(c, s); over.Code == None || p.nodesComeLast(c, j, s) {
				return p.block(c, j, shapes)
			}
		}
	}
	if over.Code == None { // It can start nowhere.
		return outcomeDone
	}
	return p.await(c, over)
}

// await records that a job waits for a quota. It keeps no nodes from anybody.
func (p *pass) await(c *class, over Reason) outcome {
	if !c.blocked {
		c.verdict = verdict{known: true, quota: true, first: over, rest: over}
	} else if c.next <= c.cursor+1 {
		c.verdict.quota, c.verdict.rest = true, over
	}
	if r := p.ask.own; r != nil {
		p.drop(r)
		p.ask.own, p.v.better = nil, p.v.better || !r.firm
	}
	p.earmarkLacking(c)
	return p.toFirm(c)
}

// toFirm ends the turn of a class whose job waits for a quota, unless way is being made for one behind that: its part is kept.
func (p *pass) toFirm(c *class) outcome {
	next := len(c.queue)
	for _, h := range p.lack.draws[0].held {
		if h.by.class != c {
			continue
		}
		if i, queued := slices.BinarySearchFunc(c.queue, p.v.jobs[h.by.job], before); queued && i > c.next {
			next = min(next, i)
		}
	}
	if next == len(c.queue) {
		return outcomeDone
	}
	c.next = next - 1
	return outcomeBlocked
}

// try starts a job if nodes were found and its quotas have room for it on these; the reason is that of a quota.
func (p *pass) try(c *class, j *job, s *classShape, picks []pick, end Time) (placed bool, over Reason) {
	if picks == nil {
		return false, Reason{}
	}
	own, spares, ok := p.withSpares(s, picks, end)
	if !ok {
		if fewer := p.lessForSpares(s, len(picks), end); fewer != nil {
			return p.try(c, j, fewer, p.search(fewer, end), end)
		}
		return false, Reason{}
	}
	if len(c.drawn) > 0 {
		use := p.useOf(s, own, spares, j.TimeLimitS)
		if over = p.draw(p.v.drawsIn(c, s.part.Name), &use); over.Code != None {
			if fewer := p.affordable(c, s, own, spares); fewer != nil {
				if placed, _ := p.try(c, j, fewer, p.fit(fewer, end), end); placed {
					return true, Reason{}
				}
			}
			return false, over
		}
	}
	p.place(j, s, own, spares, end)
	return true, Reason{}
}

// block records that a job did not fit, and promises it nodes.
func (p *pass) block(c *class, j *job, shapes []classShape) outcome {
	if c.windowed {
		return p.blockWindowed(c, j, shapes)
	}
	first := false
	for i := range shapes {
		s := &shapes[i]
		first = first || s.never.Code == None && !s.over && s.part.head == 0 && !s.part.closed
	}
	r := p.promiseOrPreempt(c, j, shapes, first)
	p.earmarkPromised(c, r)
	if !first {
		if !c.blocked {
			c.verdict.first.Sentence = p.behind(shapes)
		}
		if r == nil {
			return outcomeDone
		}
		return p.further(c, j, r)
	}
	for i := range shapes {
		s := &shapes[i]
		if s.never.Code == None && !s.over && s.part.head == 0 {
			s.part.head = j.ID
			// Without a promise to the first, nothing may pass it.
			s.part.closed = r == nil
		}
	}
	if !c.verdict.quota || !c.blocked {
		c.verdict.first = Reason{Code: Resources, Sentence: p.missing(shapes)}
	}
	return p.further(c, j, r)
}

// elementsPromised bounds the elements of one array that are promised nodes.
const elementsPromised = 20

// further says whose turn it is after a job that got a promise or none. Elements of an array are promised nodes as so many jobs would be, as far as they
// may run at a time.
func (p *pass) further(c *class, j *job, r *promise) outcome {
	if r == nil || r.start == Never || c.element+1+uint32(r.more) >= min(j.Elements, c.placed+elementsPromised) || p.furthers >= p.limits.Reservations {
		return outcomeBlocked
	}
	c.element += 1 + uint32(r.more)
	for _, d := range p.v.drawsIn(c, r.partition) {
		if d.Code == ArrayLimit && d.Used.Jobs+d.given.Jobs+uint64(c.element-c.placed) >= d.Most.Jobs {
			return outcomeBlocked
		}
	}
	p.furthers++
	return outcomeFurther
}

// blockWindowed does so for a job that runs in reservations only: those who don't are not behind it.
func (p *pass) blockWindowed(c *class, j *job, shapes []classShape) outcome {
	if !c.blocked {
		why := p.awaits(c, j)
		if c.verdict.rest = why; why.Code == None {
			why = Reason{InReservation, p.missing(shapes)}
			c.verdict.rest = Reason{InReservation, "waits behind others in reservation " + p.v.berthsOf(c)[0].Name}
		}
		c.verdict.first = why
	}
	r := p.promiseOrPreempt(c, j, shapes, false)
	if p.earmarkPromised(c, r); r == nil {
		return outcomeDone
	}
	return p.further(c, j, r)
}

// promiseOrPreempt promises nodes to a job, and has others make way for it if that is allowed and brings it nodes earlier.
func (p *pass) promiseOrPreempt(c *class, j *job, shapes []classShape, first bool) *promise {
	r := p.promise(j, shapes, first)
	if r != nil && r.firm || p.limits.Policy != Promises || c.element > c.placed || !p.looksForWay(c, j, r) { // Way is made for an array at its first element.
		return r
	}
	p.ask.own = nil
	better := p.preempt(j, shapes)
	if better == nil && r != nil && r.without == nil {
		better = p.foresee(j, shapes, r.start)
	}
	if better == nil && !p.due(r) {
		return r
	}
	if r != nil {
		p.drop(r)
	}
	if better == nil { // Those on whom it counted do not make way after all.
		p.firsts -= boolInt(first)
		return p.promise(j, shapes, first)
	}
	c.spared, p.ask.firm = 0, better.firm
	p.enter(better)
	return better
}

// endOf returns when a job that starts now reaches its limit.
func endOf(now Time, limitS uint32) Time {
	if limitS == Unlimited || limitS == 0 {
		return Never
	}
	return now + Time(limitS)*1000
}

// LastAttempt returns the number of the last attempt of a job that waits; 0 if it had none or is not known.
func (d *Decisions) LastAttempt(id JobID) uint32 {
	if j := d.view.jobs[id]; j != nil {
		return j.Attempt - 1
	}
	return 0
}

// Reason returns why a job waits as this pass sees it; None for a job that was placed or is not known. It holds until the view changes.
func (d *Decisions) Reason(id JobID) Reason {
	j := d.view.jobs[id]
	if j == nil || d.placed[id] {
		return Reason{}
	}
	return d.reason(j)
}

// Waiting returns the ids of the jobs that wait, ascending.
func (v *View) Waiting() []JobID { return slices.Sorted(maps.Keys(v.jobs)) }
