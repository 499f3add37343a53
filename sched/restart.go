package sched

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/proto/textfmt"
)

// Keep is what a job still has of an attempt that ended, when the next attempt is to run on the same nodes.
// Other nodes replace the lost ones, and the surviving nodes keep their ranks.
type Keep struct {
	// Partition is where the job was placed.
	Partition string
	// Groups are the nodes of that attempt in rank order, with what it had on each.
	Groups []Group
	// Sizes has the number of nodes on which each component restarts, where that may differ from Groups. A missing entry or 0
	// means the nodes that it had.
	Sizes []int
	// Spares are the job's spare nodes, with what it has there.
	Spares []Group
	// Kept are the nodes of Groups that have confirmed cleanup of that attempt and are still the job's.
	Kept []NodeID
	// Ending are the nodes that have not confirmed cleanup. Those that take no new work are lost; the job waits for
	// the others.
	Ending []NodeID
	// Proven requires lost nodes to confirm cleanup too before the next attempt is placed, because the attempt does
	// not self-fence there. That may take any time.
	Proven bool
	// Fault is the node at fault; 0 if there is none. The job gets it again only if there is no other node and its
	// health checks have passed.
	Fault NodeID
	// Until is when the nodes are released.
	Until Time
	// Counted is what Quota.Used still includes of that attempt, without licence units. It is zero once the attempt
	// is cleaned up on all nodes.
	Counted Use
	// Elastic lets the job restart on any number of nodes in its range.
	Elastic bool
	// Shrinks is set if the job has given up nodes on purpose. It then takes no free node in their place.
	Shrinks bool
	// Undecided is set while the failure is being diagnosed. The job gets replacements, but is not placed.
	Undecided bool
}

// released returns the nodes that the job has lost, and that have confirmed cleanup.
func (k *Keep) released() (nodes []NodeID) {
	kept, ending := setOf(k.Kept), setOf(k.Ending)
	for _, g := range k.Groups {
		for _, id := range g.Nodes {
			if !kept[id] && !ending[id] {
				nodes = append(nodes, id)
			}
		}
	}
	return nodes
}

// shortComponents returns the components that do not have all their nodes any more. k may be nil.
func (k *Keep) shortComponents() map[uint32]bool {
	if k == nil {
		return nil
	}
	kept, short := setOf(k.Kept), map[uint32]bool{}
	for _, g := range k.Groups {
		if slices.ContainsFunc(g.Nodes, func(id NodeID) bool { return !kept[id] || id == k.Fault }) {
			short[g.Component] = true
		}
	}
	return short
}

func sameKeep(a, b *Keep) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Partition == b.Partition && a.Proven == b.Proven && a.Fault == b.Fault && a.Until == b.Until && a.Counted == b.Counted &&
		a.Elastic == b.Elastic && a.Shrinks == b.Shrinks && a.Undecided == b.Undecided &&
		slices.Equal(a.Kept, b.Kept) && slices.Equal(a.Ending, b.Ending) && slices.Equal(a.Sizes, b.Sizes) &&
		slices.EqualFunc(a.Groups, b.Groups, sameGroup) && slices.EqualFunc(a.Spares, b.Spares, sameGroup)
}

// restarter gives restarting jobs, those with a Keep, replacements for their lost nodes. A replacement goes to no other
// job even if the restart must still wait: every pass chooses it again, and so does another leader.
type restarter struct {
	now Time
	// waiting has the restarting jobs that have not had their turn, in queue order.
	waiting   []*job
	inventory *inventory
	loose     *looseJobs
	fitter    *fitter
	starter   *starter
	backfill  *backfiller
	preemptor *preemptor
	explainer *explainer
	decisions *Decisions
	quotas    restartQuotas
	// provisioner is nil if there are no cold nodes.
	provisioner *provisioner
}

// secureQuotas runs before any job has its turn: like the kept nodes, a restarting job's share of its quotas goes to no
// other job, whatever its priority.
func (r *restarter) secureQuotas() {
	for _, j := range r.waiting {
		r.quotas.secureLastShare(j)
	}
}

// restartPreemptors runs before the queue is walked, up to the last restarting job that has preempted others. Its turn
// comes before that of its victims, whatever their priority.
func (r *restarter) restartPreemptors() {
	for _, j := range slices.Backward(r.waiting) {
		if j.isPreempting() {
			r.restartUpTo(j.position())
			return
		}
	}
}

func (j *job) isPreempting() bool { return j.preemptingAttempt == j.Attempt }

// restartUpTo gives the restarting jobs up to a position their turns.
func (r *restarter) restartUpTo(last position) {
	for len(r.waiting) > 0 && r.waiting[0].position().compare(last) <= 0 {
		j := r.waiting[0]
		r.waiting = r.waiting[1:]
		why := r.restart(r.queryFor(j))
		if why != j.why || why != j.Shown {
			r.loose.add(j)
		}
		j.why = why
		j.alarm = Never
		for _, at := range []Time{j.Keep.Until, j.deferred, j.RetryAt, j.BeginAt} {
			if at > r.now {
				j.alarm = min(j.alarm, at)
			}
		}
	}
}

func (r *restarter) queryFor(j *job) *query {
	q := queryFor(j)
	q.restarting, q.firm = true, j.isPreempting()
	if len(j.Keep.Groups) > 0 {
		w := r.inventory.reservationOn(new(j.export()), j.Keep.Groups[0].Nodes[0])
		if w != nil && (j.Windowed || w.admits(r.now, q.in(w).clearUntil(w, r.now))) {
			q.within = w
		}
	}
	return q
}

// restart places a restarting job, or returns why it still waits.
func (r *restarter) restart(q *query) Reason {
	j, keep := q.job, q.job.Keep
	rep := r.newReplacer(q)
	reservationGone := j.Windowed && q.within == nil
	if rep == nil || j.Held != 0 || keep.Until <= r.now || reservationGone {
		return r.release(j)
	}
	shares, gaps, cleaning := rep.sortOutSurvivors(keep)
	needed := keep.Groups
	if len(keep.Sizes) > 0 {
		if shares, gaps = rep.cutToSizes(shares, gaps, keep.Sizes); shares == nil {
			return r.release(j)
		}
		needed = shares
	}
	rep.constrainBySurvivors(shares, gaps)
	kept := len(shares) - len(gaps) + len(rep.spares)
	if short := r.quotas.secure(q, needed, nil); short != nil { // Such a job takes, requests and preempts for no node.
		needsLostNode := slices.ContainsFunc(gaps, func(i int) bool { return rep.isRequired(&shares[i]) })
		if kept == 0 || needsLostNode {
			return r.release(j)
		}
		return r.quotas.await(q, short, kept)
	}
	if rep.mustRelocate(shares, gaps, keep) {
		if moved, ok := rep.relocate(shares, gaps, keep.Elastic); ok {
			shares, gaps = moved, nil
		} else if rep.isSplit && !keep.Undecided {
			return r.release(j)
		}
	}
	shares, lost := fillGaps(rep, shares, gaps, keep)
	rep.dropStraySpares()
	if keep.Undecided {
		return j.shownOr(Cleaning)
	}
	if slices.ContainsFunc(lost, func(g Group) bool { return kept == 0 || rep.isRequired(&g) }) {
		return r.release(j) // Keeping nodes does not help: the job queues like others, ahead of them.
	}
	if keep.Elastic {
		shares = rep.resize(shares)
		lost = lost[:min(len(lost), max(0, int(rep.shape.nodesMin)-len(shares)))]
	}
	if len(lost) > 0 {
		return r.awaitReplacements(q, rep, lost, kept)
	}
	if short := r.quotas.secure(q, shares, nil); short != nil { // A replacement may count for more than the lost node.
		return r.quotas.await(q, short, kept)
	}
	unconfirmed := cleaning || (keep.Proven && len(keep.Ending) > 0)
	if unconfirmed || max(j.deferred, j.RetryAt, j.BeginAt) > r.now {
		return j.shownOr(Cleaning)
	}
	rep.refillSpares(shares)
	if most := int(rep.shape.nodesMax); keep.Elastic && !keep.Shrinks && len(shares) < most {
		// It restarts anyway, so growth costs it nothing. The nodes come from behind the queue.
		rep.search = r.fitter.newSearch(&query{job: j, class: q.class, place: endOfQueue, limitS: q.limitS, within: q.within})
		rep.search.contested.slots = slices.Clone(rep.search.contested.slots)
		rep.addSpares(shares, most-len(shares)+rep.shape.sparesFor(most))
	}
	for len(rep.spares) > 0 && r.quotas.secure(q, shares, rep.spares) != nil { // No restart waits for spares.
		rep.spares = rep.spares[:len(rep.spares)-1]
	}
	if keep.Elastic {
		shares = rep.resize(shares)
	}
	placement := rep.placement(shares)
	if q.within != nil {
		placement.Window = q.within.Name
	}
	r.decisions.addPlacement(placement)
	return Reason{}
}

// newReplacer returns a replacer that respects backfill reservations and allocates the nodes that it chooses; nil if
// the job can no longer run in its partition.
func (r *restarter) newReplacer(q *query) *replacer {
	placed := r.inventory.asPlaced(new(q.job.export()), q.job.Keep.Groups)
	return newAllocatingReplacer(r.inventory, placed, q.job.Keep.Partition, r.fitter.newSearch(q), r.starter)
}

// fillGaps returns the surviving shares with the replacements that are at hand, in rank order, and the shares that found none.
func fillGaps(rep *replacer, shares []Group, gaps []int, keep *Keep) (filled, lost []Group) {
	survivors, released := len(shares)-len(gaps), keep.released()
	wanted := len(gaps)
	switch {
	case keep.Shrinks:
		wanted = int(rep.shape.nodesMin) - survivors
	case keep.Elastic:
		wanted = int(rep.shape.nodesMax) - survivors
	}
	for i, share := range shares {
		if len(gaps) == 0 || gaps[0] != i {
			filled = append(filled, share)
			continue
		}
		if gaps = gaps[1:]; wanted <= 0 {
			continue
		}
		wanted--
		g, ok := rep.replace(&share)
		if !ok {
			g, ok = rep.takeRecoveredNode(&share, released)
		}
		if ok {
			filled = append(filled, g)
		} else {
			lost = append(lost, share)
		}
	}
	return filled, lost
}

// release has a job's nodes released.
func (r *restarter) release(j *job) Reason {
	if j.deferred <= r.now {
		r.decisions.Releases = append(r.decisions.Releases, j.ID)
	}
	return j.shownOr(Cleaning)
}

// awaitReplacements has pools replace the lost nodes. If they cannot, it reserves the first nodes that become free, and
// preempts for them if that is faster. It returns the job's reason. kept is the number of nodes that the job keeps meanwhile.
func (r *restarter) awaitReplacements(q *query, rep *replacer, lost []Group, kept int) Reason {
	var why Reason
	mayRequest := r.provisioner != nil && !q.firm && q.job.deferred <= r.now // A refused request is not repeated at once.
	if mayRequest && r.provisioner.provideReplacements(q, rep, lost) {
		why = (*r.provisioner.boots.state)[q.job.ID].reason()
	} else {
		s := rep.shapeOfReplacements(lost)
		freeAt := r.backfill.reserveForRestart(q, s)
		r.preemptor.preemptForReplacements(q, s, min(freeAt, q.job.Keep.Until))
		why = Reason{Resources, r.explainer.missingFor(q, s)}
	}

	names := "a node"
	if n := r.inventory.nodes[lost[0].Nodes[0]]; n != nil {
		names = n.Name
	}
	if len(lost) > 1 {
		names += fmt.Sprintf(" and %d more", len(lost)-1)
	}
	return Reason{why.Code, fmt.Sprintf("restarts when it has a node in place of %s: %s. It keeps %s until %s",
		names, why.Sentence, textfmt.Plural(kept, "node"), q.job.Keep.Until.Stamp())}
}
