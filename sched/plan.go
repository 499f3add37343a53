package sched

import (
	"maps"
	"slices"

	"github.com/muster-hpc/muster/sched/internal/obstacle"
)

// Decisions are what a pass decided.
type Decisions struct {
	// Placements are in the order in which they were decided: each is valid only if the earlier ones are applied.
	Placements []Placement
	// Considered is the number of jobs tried against the nodes.
	Considered int
	// Queued is the number of pending jobs in the view. Backfilled counts the placements that pass a blocked job of their partition.
	Queued, Backfilled int
	// Complete is false if the pass stopped at one of its Limits and not every job has had its turn since the view
	// last changed. The next Plan continues behind the limit. It covers all passes since that change.
	Complete bool
	// Settled is false if jobs without a reserved start time may get one without any further change. The next Plan
	// continues with them; this is less urgent than an incomplete pass.
	Settled bool
	// NextWake is when a job's begin time or backfill reservation is next due; Never if there is none.
	NextWake Time
	// Reservations are the backfill reservations of blocked jobs, in queue order.
	Reservations []Reservation
	// Preemptions name the running jobs to preempt for jobs that cannot start otherwise.
	Preemptions []Preemption
	// Releases are restarting jobs that keep nodes in vain or for too long. The caller releases those nodes, and
	// calls Defer until the view shows the release.
	Releases []JobID
	// Promised are free nodes chosen for restarting jobs. They must go to no other job, not even in placements that
	// the caller makes itself.
	Promised []NodeID
	// Requests are for the nodes that jobs wait for and that are powered down, in queue order.
	Requests []NodeRequest
	// Extended has the nodes for running jobs; see View.SetExtensions.
	Extended []Extended

	view      *View
	placed    map[JobID]bool
	obstacles obstacleIndex
}

// obstacleIndex has the facts behind the messages that a pass wrote.
type obstacleIndex map[string]obstacle.Obstacle

// Obstacle returns the facts behind a reason from these Decisions. It serves sched/control.
func (d *Decisions) Obstacle(why Reason) obstacle.Obstacle { return d.obstacles[why.Sentence] }

// Reservation is a backfill reservation: the nodes and start time of a job that does not fit now, going by the time
// limits of running jobs. The job may start earlier. It starts later only if the cluster gets worse.
type Reservation struct {
	Job       JobID
	Partition string
	// Start is Never if a job without a time limit is in the way.
	Start Time
	// Nodes must not be changed.
	Nodes []NodeID
	// Further is set if the previous reservation is for another element of the same array.
	Further bool
}

// Plan runs one scheduling pass: it decides which pending jobs start now, and stops at the limits. It changes nothing
// that a caller can see but Dirty. A placed job stays in the view, and is placed again, until the caller removes it.
func (v *View) Plan(now Time, limits Limits) *Decisions {
	d := v.beginPass(now, limits).run()
	v.clearTouched()
	d.NextWake = v.NextWake()
	v.dirty, v.extensions = false, nil
	v.order.verdictsValid = len(d.Placements)+len(d.Extended) == 0
	return d
}

// beginPass brings the view up to date, clears what the last pass left in it, and returns the new pass.
func (v *View) beginPass(now Time, limits Limits) *pass {
	v.wakeUp(now)
	if v.stale {
		v.rebuild()
	}
	v.order.beginPass(v.dirty)
	v.demands.beginPass()
	v.quotas.beginPass()
	v.boots.beginPass()
	v.scratch.beginPass(v.idx)
	for _, part := range v.partitions {
		part.head, part.behind, part.closed = 0, "", false
	}
	return newPass(v, now, limits)
}

// scratch is memory that passes reuse.
type scratch struct {
	free     state
	search   searchScratch
	timeline timelineScratch
	classKey []byte
}

func (s *scratch) beginPass(x *index) {
	s.free.copyFrom(&x.base)
	s.search.resize(len(x.nodes))
	s.timeline.reset(len(x.nodes))
}

// addPlacement records that a job starts.
func (d *Decisions) addPlacement(p Placement) {
	d.Placements = append(d.Placements, p)
	if d.placed == nil {
		d.placed = map[JobID]bool{}
	}
	d.placed[p.Job] = true
}

// proposals counts the decisions that Limits.Placements bounds.
func (d *Decisions) proposals() int { return len(d.Placements) + len(d.Requests) }

// lastPlacement returns the placement that was decided last.
func (d *Decisions) lastPlacement() *Placement { return &d.Placements[len(d.Placements)-1] }

// LastAttempt returns the number of a pending job's last attempt; 0 if it had none or is unknown.
func (d *Decisions) LastAttempt(id JobID) uint32 {
	if j := d.view.jobs[id]; j != nil {
		return j.Attempt - 1
	}
	return 0
}

// Reason returns why a job is pending; None for a job that was placed or is unknown. It is valid until the view changes.
func (d *Decisions) Reason(id JobID) Reason {
	j := d.view.jobs[id]
	if j == nil || d.placed[id] {
		return Reason{}
	}
	return d.reason(j)
}

// Waiting returns the ids of the pending jobs, ascending.
func (v *View) Waiting() []JobID { return slices.Sorted(maps.Keys(v.jobs)) }
