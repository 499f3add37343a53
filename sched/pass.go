package sched

import "slices"

// pass is one run of the planner. It takes jobs from the queue order, hands each to the parts that can start it or
// reserve for it, and records why the job waits. README.md walks through it.
type pass struct {
	view      *View
	limits    Limits
	decisions *Decisions

	order     *queueOrder
	fitter    *fitter
	timeline  *timeline
	quotas    *quotaHolds
	starter   *starter
	backfill  *backfiller
	rebooker  *rebooker
	preemptor *preemptor
	suspender *suspender
	restarter *restarter
	extender  *extender
	explainer *explainer
	boots     *bootWaits
	// provisioner is nil if there are no cold nodes.
	provisioner *provisioner
}

// newPass connects the parts. Each part refers only to parts made before it, and none refers to the pass or the View.
func newPass(v *View, now Time, limits Limits) *pass {
	decisions := &Decisions{view: v, Queued: len(v.jobs), obstacles: obstacleIndex{}}
	ledger := v.newLedger(now, &v.scratch.free)
	calendar := &calendar{ledger: ledger, claims: v.claims}
	quotas := &quotaHolds{table: &v.quotas, now: now, windows: v.idx.windows, obstacles: decisions.obstacles}
	timeline := &timeline{ledger: ledger, state: &v.backfill, quotas: &v.quotas, scratch: &v.scratch.timeline}
	fitter := &fitter{ledger: ledger, calendar: calendar, timeline: timeline, demands: &v.demands, scratch: &v.scratch.search}
	supply := newSupply(v.idx, timeline)
	boots := &bootWaits{state: &v.boots, supply: supply, loose: &v.loose, decisions: decisions}
	finder := &startFinder{ledger: ledger, calendar: calendar, timeline: timeline, supply: supply, demands: &v.demands, scratch: &v.scratch.search}
	victims := &victimSearch{now: now, inventory: &v.inventory, claims: v.claims, state: &v.preemption, timeline: timeline, finder: finder}

	starter := &starter{nodes: v.nodes, ledger: ledger, fitter: fitter, timeline: timeline, quotas: quotas, boots: boots, decisions: decisions}
	var provider *provisioner
	if supply != nil {
		provider = &provisioner{idx: v.idx, supply: supply, fitter: fitter, quotas: quotas, starter: starter, boots: boots}
	}
	backfill := &backfiller{now: now, idx: v.idx, limits: limits, state: &v.backfill, timeline: timeline, finder: finder, quotas: quotas}
	preemptor := &preemptor{now: now, idx: v.idx, victims: victims, backfill: backfill, timeline: timeline, finder: finder,
		quotas: quotas, decisions: decisions}
	explainer := &explainer{inventory: &v.inventory, ledger: ledger, calendar: calendar, timeline: timeline, fitter: fitter, finder: finder,
		obstacles: decisions.obstacles}

	return &pass{
		view: v, limits: limits, decisions: decisions,
		order:  newQueueOrder(&v.order, &v.inventory, v.boots, limits),
		fitter: fitter, timeline: timeline, quotas: quotas,
		starter: starter, backfill: backfill, preemptor: preemptor, explainer: explainer, boots: boots, provisioner: provider,
		rebooker: &rebooker{now: now, inventory: &v.inventory, jobs: v.jobs, state: &v.backfill, notices: v.preemption.notices,
			timeline: timeline, finder: finder, victims: victims, backfill: backfill},
		suspender: &suspender{inventory: &v.inventory, ledger: ledger, timeline: timeline, fitter: fitter, quotas: quotas,
			victims: victims, starter: starter, decisions: decisions},
		extender: &extender{requests: v.extensions, inventory: &v.inventory, fitter: fitter, starter: starter, preemptor: preemptor,
			decisions: decisions},
		restarter: &restarter{now: now, waiting: sortedByPosition(v.keeping), inventory: &v.inventory, loose: &v.loose, fitter: fitter,
			starter: starter, provisioner: provider, backfill: backfill, preemptor: preemptor, explainer: explainer, decisions: decisions,
			quotas: restartQuotas{holds: quotas}},
	}
}

// run makes the decisions of the pass.
func (p *pass) run() *Decisions {
	p.rebooker.rebook(p.limits.Policy)
	p.restarter.secureQuotas()
	p.restarter.restartPreemptors()
	p.extender.replaceNodes()
	if len(p.view.keeping) == 0 { // A job that waits to restart needs a free node more than another needs a spare.
		p.extender.addSpares(true)
	}
	if !p.limits.OnlyKeepers {
		p.decisions.Complete = p.walkQueue()
	}
	p.restarter.restartUpTo(endOfQueue)
	if p.decisions.Complete {
		p.extender.addSpares(false)
	}
	p.boots.finish(p.order.stoppedAt())

	sweepEnded := !p.view.order.stoppedEarly() && p.decisions.proposals() < p.limits.Placements
	p.decisions.Reservations = p.backfill.finish(p.view.jobs, sweepEnded)
	state := &p.view.backfill
	state.settled = !p.backfill.postponed && !p.preemptor.postponed && !p.suspender.postponed
	p.decisions.Settled = state.settled && !state.improved
	return p.decisions
}

// walkQueue gives jobs their turns until all had one or a limit is reached. It returns Decisions.Complete.
func (p *pass) walkQueue() bool {
	for c := p.order.peek(); c != nil; c = p.order.peek() {
		p.restarter.restartUpTo(c.position())
		spent := effort{placements: p.decisions.proposals(), tests: p.decisions.Considered, work: p.fitter.work}
		switch p.order.take(c, spent) {
		case turnEnds:
			return false
		case turnConsiders:
			p.order.requeue(c, p.consider(c))
		case turnSkips:
		}
	}
	return p.order.finish()
}

// consider is the turn of the next job of a class: start it, or else find out what it waits for.
func (p *pass) consider(c *class) outcome {
	c.resetStaleVerdict()
	q := &query{job: c.nextJob(), class: c, place: c.position(), limitS: c.limitS}
	q.place.element = c.element
	q.own = p.timeline.reservationAt(q.place)
	q.firm = q.own != nil && q.own.firm
	shapes := p.view.shapesOf(c, q.job)
	if c.blocked && q.own == nil {
		return p.considerFollower(q, shapes)
	}
	p.decisions.Considered++
	delete(p.view.swaps, c)
	workBefore := p.fitter.work
	c.verdict.known = true

	if c.flexible && p.starter.startInAny(q, p.view.preferredShapesOf(c, q.job)) {
		return outcomePlaced
	}
	result := p.tryPartitions(q, shapes)
	if result.started {
		return outcomePlaced
	}
	if c.flexible && (p.starter.startShorter(q, c.preferred) || p.starter.startShorter(q, shapes)) {
		return outcomePlaced
	}
	if !result.possible {
		p.lookForSwap(q, shapes)
		c.verdict = verdictForAll(mostHopefulReason(shapes))
		return outcomeDone
	}
	if p.provisioner != nil {
		if next, decided := p.waitForBoot(q, shapes, workBefore); decided {
			return next
		}
		p.lookForSwap(q, shapes)
	}
	if why := p.explainer.tooLongForGaps(q, shapes); why.Code != None { // Such a job blocks no other.
		c.verdict = verdictForAll(why)
		return outcomeDone
	}
	if !result.waitsForNodes {
		return p.waitForQuota(q, result.short)
	}
	if c.preempts && p.limits.Policy == Promises && p.suspender.tryToStart(q, shapes) {
		return outcomePlaced
	}
	next := p.waitForNodes(q, shapes)
	if result.short != nil && !c.blocked && len(shapes) == 1 { // Its nodes were free sooner than expected.
		c.verdict.first = result.short.reason
	}
	return next
}

// waitForBoot is the turn of a job that does not fit on the nodes that are up. It returns false if cold nodes do not
// help either. workBefore is the work of the pass before the job's turn.
func (p *pass) waitForBoot(q *query, shapes []classShape, workBefore int) (next outcome, decided bool) {
	c := q.class
	if p.provisioner.isExhaustedFor(shapes) {
		c.verdict = verdictForAll(Reason{Priority, "waits behind jobs whose nodes are starting"})
		return outcomeDone, true
	}
	provided, short := p.provisioner.tryToProvide(q, c.preferred, shapes)
	switch {
	case provided: // Such jobs come again in every pass, and must leave the limits to the jobs behind them.
		p.decisions.Considered--
		p.fitter.work = workBefore
		return outcomePlaced, true
	case short != nil:
		return p.waitForQuota(q, short), true
	}
	return outcomeDone, false
}

// lookForSwap records the nodes on which a job would start if idle nodes did not hold their pools at the maximum.
func (p *pass) lookForSwap(q *query, shapes []classShape) {
	if p.provisioner == nil {
		return
	}
	if nodes := p.provisioner.findSwap(q, shapes); nodes != nil {
		p.view.swaps[q.class] = swap{job: q.job, nodes: nodes}
	}
}

// startResult is what came of trying to start a job in each of its partitions.
type startResult struct {
	started bool
	// possible is set if the job could run in some partition as the cluster is configured now.
	possible bool
	// waitsForNodes is set if in some partition the job waits for nodes rather than for a quota.
	waitsForNodes bool
	// short is the last quota shortfall that kept the job from starting; nil if there was none.
	short *shortfall
}

// tryPartitions starts the job in the first partition where it fits. It sets overQuota in the shapes that it tries.
func (p *pass) tryPartitions(q *query, shapes []classShape) (result startResult) {
	for i := range shapes {
		s := &shapes[i]
		s.overQuota = false
		if s.never.Code != None {
			continue
		}
		result.possible = true
		started, short := p.starter.tryToStart(q, s)
		if started {
			if s.part.head != 0 {
				p.decisions.Backfilled++
			}
			return startResult{started: true}
		}
		if short != nil {
			s.overQuota = !p.backfill.nodesComeLast(q, s, short)
			if s.overQuota || (!q.class.windowed && p.fitter.fit(q, s) != nil) {
				result.short = short
			}
		}
		result.waitsForNodes = result.waitsForNodes || !s.overQuota
	}
	return result
}

// considerFollower is the turn of a job that has no backfill reservation and stands behind a blocked job of its class.
// It cannot fit either, so the nodes are not searched.
func (p *pass) considerFollower(q *query, shapes []classShape) outcome {
	var short *shortfall
	for i := range shapes {
		s := &shapes[i]
		if s.never.Code != None {
			continue
		}
		short = p.quotas.checkLeast(q, s)
		if short == nil || p.backfill.nodesComeLast(q, s, short) {
			return p.waitForNodes(q, shapes)
		}
	}
	if short == nil { // It can run in no partition.
		return outcomeDone
	}
	return p.waitForQuota(q, short)
}

// waitForQuota records that a job waits for a quota. It gets a quota hold, but no nodes are reserved for it.
func (p *pass) waitForQuota(q *query, short *shortfall) outcome {
	c := q.class
	if !c.blocked {
		c.verdict = verdictForAll(short.reason)
		c.verdict.quota, c.verdict.stem = true, short.stem
	} else if c.next <= c.cursor+1 {
		c.verdict.quota, c.verdict.rest, c.verdict.stem = true, short.reason, short.stem
	}
	p.backfill.cancel(q.own)
	p.quotas.holdForWaiter(q, short)

	// The rest of the class waits too, except jobs for which victims are being preempted: they hold their share.
	next := len(c.queue)
	for _, h := range short.draws[0].firmHolds {
		if h.by.class != c {
			continue
		}
		i, queued := slices.BinarySearchFunc(c.queue, p.view.jobs[h.by.job], before)
		if queued && i > c.next {
			next = min(next, i)
		}
	}
	if next == len(c.queue) {
		return outcomeDone
	}
	c.next = next - 1
	return outcomeBlocked
}

// waitForNodes records that a job did not fit, and makes its backfill reservation and quota holds.
func (p *pass) waitForNodes(q *query, shapes []classShape) outcome {
	q = q.waiting()
	c := q.class
	if c.windowed && !c.blocked {
		c.verdict.first, c.verdict.rest = p.explainer.waitsInReservation(q, shapes)
	}
	// A job that runs only in advance reservations never heads a partition: other jobs do not queue behind it.
	isHead := !c.windowed && headsAPartition(shapes)
	r := p.reserveOrPreempt(q, shapes, isHead)
	p.quotas.holdForReservation(q, r)

	switch {
	case isHead:
		markHead(shapes, q.job.ID, r != nil)
		if !c.verdict.quota || !c.blocked {
			c.verdict.first = Reason{p.explainer.missingCode(shapes), p.explainer.missingNodes(q, shapes)}
		}
	case !c.windowed && !c.blocked:
		c.verdict.first.Sentence = behindHead(shapes)
	}
	if r == nil && !isHead {
		return outcomeDone
	}
	if !p.backfill.admitNextElement(q, r) {
		return outcomeBlocked
	}
	c.element += r.elements()
	return outcomeFurther
}

// reserveOrPreempt makes a job's backfill reservation, and preempts running jobs where that is allowed and gets the
// job its nodes sooner. It returns nil if the job gets no reservation.
func (p *pass) reserveOrPreempt(q *query, shapes []classShape, isHead bool) *backfillReservation {
	r := p.backfill.reserve(q, shapes, isHead)
	alreadyPreempting := r != nil && r.firm
	laterElement := q.class.element > q.class.placed // An array preempts at its first pending element.
	if alreadyPreempting || laterElement || p.limits.Policy != Promises {
		return r
	}
	return p.preemptor.improve(q.withOwn(nil), shapes, r, isHead)
}

// headsAPartition reports whether a job that did not fit is the first such job in one of its partitions.
func headsAPartition(shapes []classShape) bool {
	for i := range shapes {
		s := &shapes[i]
		if s.usable() && s.part.head == 0 && !s.part.closed {
			return true
		}
	}
	return false
}

// markHead makes a job the head of its partitions that have none. No job may pass a head without a reservation.
func markHead(shapes []classShape, id JobID, reserved bool) {
	for i := range shapes {
		s := &shapes[i]
		if s.usable() && s.part.head == 0 {
			s.part.head = id
			s.part.closed = !reserved
		}
	}
}
