package prospect

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/submit"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
	"github.com/muster-hpc/muster/sched/control/internal/mirror"
)

// MaintenanceAdvisor tells new jobs which maintenance they wait for. The zero value is ready, and is safe for concurrent use.
type MaintenanceAdvisor struct {
	// listing guards the list of maintenance reservations, which is that of listedAt. Jobs that reach no maintenance take only this lock.
	listing  sync.Mutex
	listed   []*apiv1.Reservation
	listedAt state.Rev

	// planning guards cluster, which follows the state from one question to the next.
	planning sync.Mutex
	cluster  *idleCluster
}

// maintenance is the next occurrence of a maintenance reservation.
type maintenance struct {
	*apiv1.Reservation
	begin, end sched.Time
}

// Advise returns a warning if maintenance alone keeps a job from starting before it; otherwise it is empty.
func (m *MaintenanceAdvisor) Advise(v *fsm.View, spec *apiv1.JobSpec, owner *apiv1.Principal, now sched.Time) string {
	announced := m.listMaintenance(v)
	if len(announced) == 0 {
		return ""
	}
	draft := submit.Draft(v, spec, owner)
	if draft == nil {
		return ""
	}
	start := max(now, mirror.Time(spec.BeginTime))
	reached := findReached(announced, start, draft.Status.TimeLimitS)
	if len(reached) == 0 {
		return ""
	}
	nodes := m.findNodesBeforeMaintenance(v, draft, start)
	for _, next := range reached {
		if slices.ContainsFunc(next.Nodes, func(number uint32) bool { return nodes[sched.NodeID(number)] }) {
			return describeMaintenance(v, spec, next)
		}
	}
	return ""
}

func (m *MaintenanceAdvisor) listMaintenance(v *fsm.View) []*apiv1.Reservation {
	m.listing.Lock()
	defer m.listing.Unlock()
	if changed := v.EntriesChanged(state.EntryReservation); changed != m.listedAt {
		m.listed, m.listedAt = nil, changed
		for e := range v.Entries(state.EntryReservation) {
			if r := e.GetReservation(); r.Maintenance {
				m.listed = append(m.listed, r)
			}
		}
	}
	return m.listed
}

// findReached returns the maintenance that begins within a time limit, earliest first.
func findReached(announced []*apiv1.Reservation, start sched.Time, limitS uint32) (reached []maintenance) {
	startS := int64(start / 1000)
	for _, r := range announced {
		span, isAhead := reserve.At(r, startS)
		isWithinLimit := limitS == 0 || limitS == fsm.Unlimited || span.Begin <= startS+int64(limitS)
		if isAhead && span.Begin > startS && isWithinLimit {
			reached = append(reached, maintenance{r, sched.Time(span.Begin) * 1000, sched.Time(span.End) * 1000})
		}
	}
	slices.SortStableFunc(reached, func(a, b maintenance) int { return cmp.Compare(a.begin, b.begin) })
	return reached
}

// findNodesBeforeMaintenance returns the nodes that a job would get if it could run into maintenance. It returns none if the job
// starts without that, or does not start with it either.
func (m *MaintenanceAdvisor) findNodesBeforeMaintenance(v *fsm.View, draft *apiv1.Job, start sched.Time) map[sched.NodeID]bool {
	m.planning.Lock()
	defer m.planning.Unlock()
	c := m.cluster
	m.cluster = nil // If the planner panics, the next question begins anew.
	if c == nil {
		c = newIdleCluster(v)
	} else if records.CompareRevisions(v.Revision(), c.v.Revision()) > 0 { // A caller with an older view gets the newer answer.
		c.v = v
		c.mirror.Follow(v)
	}
	nodes := map[sched.NodeID]bool{}
	job := c.mirror.TrialSubmission(c.v, draft)
	if !job.Leeway.Maintenance && c.try(job, start).Start != start {
		job.Leeway = sched.Leeway{Maintenance: true, LeastS: 1}
		if f := c.try(job, start); f.Start == start {
			for _, id := range f.Nodes {
				nodes[id] = true
			}
		}
	}
	m.cluster = c
	return nodes
}

func describeMaintenance(v *fsm.View, spec *apiv1.JobSpec, next maintenance) string {
	remedies := "a --time or --time-min that ends before then"
	if spec.Kind == apiv1.JobKind_JOB_KIND_BATCH {
		remedies += ", or --auto-resume with --checkpoint-dir"
	}
	return fmt.Sprintf("the job cannot start before maintenance %s (%s to %s), because its time limit reaches into it; to start sooner, give %s",
		next.Name, next.begin.Stamp(), next.end.Stamp(), remedies)
}
