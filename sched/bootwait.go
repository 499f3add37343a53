package sched

import (
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// NodeRequest asks for the machines of nodes that are powered down: all that one job or array element lacks.
type NodeRequest struct {
	Job   JobID
	Nodes []NodeID
}

// bootWait is a job that waits for cold nodes.
type bootWait struct {
	job       *job
	place     position
	partition string
	// start is when its nodes are up at the latest.
	start Time
	// nodes are all that it holds. The job, or its first element, runs on the first so many.
	nodes   []*node
	running int
	// renewed is set if the job waited in the last pass, and not only in an earlier one.
	renewed bool
}

// bootState is what the planner remembers of the jobs that wait for cold nodes. No choice of nodes depends on it: it
// keeps the reasons and nodes of the jobs that a pass does not reach.
type bootState map[JobID]*bootWait

// bootWaits records the jobs that wait for cold nodes in one pass, and their requests.
type bootWaits struct {
	state     *bootState
	supply    *supply
	loose     *looseJobs
	decisions *Decisions
	// count is the number of jobs and array elements that wait.
	count int
}

// add records a wait, and requests those of its nodes that are powered down and that no job ahead has requested.
func (b *bootWaits) add(j *job, w bootWait) {
	request := NodeRequest{Job: j.ID}
	for _, n := range w.nodes {
		if !b.supply.idx.cold.has(n.slot) || b.supply.held.has(n.slot) {
			continue
		}
		b.supply.held.set(n.slot)
		if n.Power.State == PowerDown {
			request.Nodes = append(request.Nodes, n.ID)
		}
	}
	if request.Nodes != nil {
		b.decisions.Requests = append(b.decisions.Requests, request)
	}
	b.count++
	if earlierElement := (*b.state)[j.ID]; earlierElement != nil && earlierElement.renewed {
		earlierElement.nodes = append(earlierElement.nodes, w.nodes...)
		return
	}
	if *b.state == nil {
		*b.state = bootState{}
	}
	w.job, w.place, w.renewed = j, j.position(), true
	(*b.state)[j.ID] = &w
	b.loose.add(j)
}

func (s bootState) beginPass() {
	for _, w := range s {
		w.renewed = false
	}
}

// finish forgets the waits that were not renewed, except those of eligible jobs from the position on at which the pass stopped.
func (b *bootWaits) finish(stoppedAt position) {
	maps.DeleteFunc(*b.state, func(_ JobID, w *bootWait) bool {
		unreached := w.job.class != nil && w.job.wake == 0 && w.place.compare(stoppedAt) >= 0
		if w.renewed || unreached {
			return false
		}
		b.loose.add(w.job)
		return true
	})
}

// reason names the nodes that the job waits for.
func (w *bootWait) reason() Reason {
	var names []string
	for _, n := range w.nodes {
		if n.Power.State != PowerUp {
			names = append(names, n.Name)
		}
	}
	slices.SortFunc(names, CompareNames)
	names = slices.Compact(names)
	if len(names) == 0 { // The pass stopped before the job's turn.
		return Reason{Code: NodesStarting}
	}
	list := textfmt.Truncate(notation.Fold(names), maxListBytes, "...")
	return Reason{NodesStarting, fmt.Sprintf("waits for %s to start: %s", textfmt.Plural(len(names), "node"), list)}
}

// maxListBytes bounds a host list in a reason, which is stored with the job.
const maxListBytes = 200

// ExpectedStarts returns when and where pending jobs are expected to start: first the jobs that wait for nodes to
// boot, by id, and then the backfill reservations. It is valid until the view changes.
func (d *Decisions) ExpectedStarts() []Reservation {
	waits := d.view.boots
	if len(d.view.nodePools) == 0 {
		return d.Reservations
	}
	var all []Reservation
	for _, id := range slices.Sorted(maps.Keys(waits)) {
		w := waits[id]
		r := Reservation{Job: id, Partition: w.partition, Start: w.start}
		for _, n := range w.nodes[:w.running] {
			r.Nodes = append(r.Nodes, n.ID)
		}
		all = append(all, r)
	}
	for _, r := range d.Reservations {
		r.Further = r.Further || waits[r.Job] != nil
		r.Start = allReadyAt(d.view.nodesWithIDs(r.Nodes), r.Start) // Nodes are requested when the others are free.
		all = append(all, r)
	}
	return all
}

func (inv *inventory) nodesWithIDs(ids []NodeID) (nodes []*node) {
	for _, id := range ids {
		if n := inv.nodes[id]; n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// AwaitedNodes returns the nodes of pools that pending jobs count on or are placed on, each with the time from which
// the first of these jobs needs it: the time of the pass, or the start of a backfill reservation. Call it before the view
// changes.
func (d *Decisions) AwaitedNodes() map[NodeID]Time {
	v := d.view
	if len(v.nodePools) == 0 {
		return nil
	}
	awaited := map[NodeID]Time{}
	note := func(n *node, from Time) {
		earlier, known := awaited[n.ID]
		if n.pool != nil && from != Never && (!known || from < earlier) {
			awaited[n.ID] = from
		}
	}
	for _, w := range v.boots {
		for _, n := range w.nodes {
			note(n, v.at)
		}
	}
	for i := range d.Placements {
		for _, g := range slices.Concat(d.Placements[i].Groups, d.Placements[i].Spares) {
			for _, id := range g.Nodes {
				note(v.nodes[id], v.at)
			}
		}
	}
	for _, id := range d.Promised {
		note(v.nodes[id], v.at)
	}
	for _, r := range v.backfill.reservations {
		for _, n := range r.nodes {
			note(n, r.start)
		}
	}
	return awaited
}
