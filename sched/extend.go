package sched

import "slices"

// Extension asks for further nodes for a running job. Job.TimeLimitS is the time that the job has left.
type Extension struct {
	// Replacement describes the job. The nodes in Leave are replaced in that order, ahead of the queue: by spares, by free nodes, or
	// else by preemption, if Job.PreemptS allows it.
	Replacement
	// Vacated are those of Leave that hold nothing of the job any more. One that works again may replace itself.
	Vacated []NodeID
	// Add is the number of spares to add. They come from behind the queue, and so delay no backfill reservation.
	Add int
	// Refills is set if they replace spares that the job has lost. Those come ahead of the queue.
	Refills bool
	// Growth may be nil. It is served only in a pass that replaces none of the job's nodes.
	Growth *Growth
}

// Growth asks for more nodes like those of a component: from the job's spares, or else free ones.
type Growth struct {
	Component uint32
	// Groups is the most groups of nodes that are wanted. Only whole groups are given.
	Groups, GroupSize int
	// IsUrgent is set if they take over from drained nodes. They then come ahead of the queue, and otherwise behind it.
	IsUrgent bool
}

// Extended is the answer to an Extension.
type Extended struct {
	// Replaced are the nodes for which Nodes.Groups has a replacement, in the same order. Nodes.Spares are the spares to add.
	Replaced []NodeID
	Nodes    Placement
	// IsGrowth is set if Nodes.Groups serve Extension.Growth instead.
	IsGrowth bool
}

// SetExtensions gives the next pass the requests of running jobs.
func (v *View) SetExtensions(extensions []Extension) { v.extensions = extensions }

// extender finds nodes for running jobs. It preempts only for replacements, asks no pool, and leaves quotas to Apply.
type extender struct {
	requests  []Extension
	inventory *inventory
	fitter    *fitter
	starter   *starter
	preemptor *preemptor
	decisions *Decisions
}

// replaceNodes runs before the queue is walked: a job that waits for a replacement gets the next free node.
func (e *extender) replaceNodes() {
	for i := range e.requests {
		request := &e.requests[i]
		if len(request.Leave) == 0 {
			continue
		}
		q := &query{restarting: true}
		rep, shares := e.newReplacer(request, q)
		if rep == nil {
			continue
		}
		var replaced []NodeID
		var replacements, unreplaced []Group
		gaps := gapsOf(shares, request.Leave)
		slices.SortFunc(gaps, func(a, b int) int {
			return slices.Index(request.Leave, shares[a].Nodes[0]) - slices.Index(request.Leave, shares[b].Nodes[0])
		})
		for _, gap := range gaps {
			lost := &shares[gap]
			g, ok := rep.replace(lost)
			if !ok && slices.Contains(request.Vacated, lost.Nodes[0]) {
				g, ok = rep.takeRecoveredNode(lost, lost.Nodes)
			}
			if ok {
				replaced, replacements = append(replaced, lost.Nodes[0]), append(replacements, g)
			} else {
				unreplaced = append(unreplaced, *lost)
			}
		}
		if len(unreplaced) > 0 && request.Job.PreemptS > 0 {
			e.preemptor.preemptForReplacements(q, rep.shapeOfReplacements(unreplaced), q.endAt(e.preemptor.now))
		}
		rep.spares = nil
		e.answer(replaced, rep.placement(replacements))
	}
}

// addSpares serves either the refills, which come before the queue, or the other requests, which come after it.
func (e *extender) addSpares(refills bool) {
	for i := range e.requests {
		request := &e.requests[i]
		if request.Growth != nil && request.Growth.IsUrgent == refills {
			e.grow(request)
		}
		if request.Add == 0 || request.Growth != nil || len(request.Leave) > 0 || request.Refills != refills {
			continue
		}
		q := &query{place: endOfQueue}
		if refills {
			q = &query{restarting: true}
		}
		rep, shares := e.newReplacer(request, q)
		if rep == nil || rep.shape.part.closed {
			continue
		}
		rep.dropStraySpares() // The others count against the network's rule.
		rep.spares = nil
		rep.addSpares(shares, request.Add)
		e.answer(nil, rep.placement(nil))
	}
}

func (e *extender) grow(request *Extension) {
	growth, q := request.Growth, &query{place: endOfQueue}
	if growth.IsUrgent {
		q = &query{restarting: true}
	}
	if slices.ContainsFunc(e.decisions.Extended, func(found Extended) bool { return found.Nodes.Job == request.Job.ID }) {
		return
	}
	rep, shares := e.newReplacer(request, q)
	like := slices.IndexFunc(shares, func(g Group) bool { return g.Component == growth.Component })
	if rep == nil || like < 0 {
		return
	}
	var added []Group
	for len(added) < growth.Groups*growth.GroupSize {
		g, isFound := rep.takeLike(&shares[like])
		if !isFound {
			break
		}
		added = append(added, g)
	}
	if added = added[:len(added)-len(added)%growth.GroupSize]; len(added) > 0 {
		rep.spares = nil
		e.decisions.Extended = append(e.decisions.Extended, Extended{Nodes: rep.placement(added), IsGrowth: true})
	}
}

func (e *extender) answer(replaced []NodeID, nodes Placement) {
	if len(nodes.Groups)+len(nodes.Spares) > 0 {
		e.decisions.Extended = append(e.decisions.Extended, Extended{Replaced: replaced, Nodes: nodes})
	}
}

// newReplacer completes the query, and also returns the job's shares. The replacer is nil if the job can no longer run in its partition.
func (e *extender) newReplacer(request *Extension, q *query) (*replacer, []Group) {
	q.job, q.limitS = newJob(&request.Job), request.Job.TimeLimitS
	q.within = e.inventory.reservationOn(&request.Job, request.Groups[0].Nodes[0])
	placed := e.inventory.asPlaced(&request.Job, request.Groups)
	rep := newAllocatingReplacer(e.inventory, placed, request.Partition, e.fitter.newSearch(q), e.starter)
	if rep == nil {
		return nil, nil
	}
	return rep, rep.adoptPlacedJob(&request.Replacement)
}
