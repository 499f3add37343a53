package mirror

import (
	"maps"
	"slices"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// nodeErrors follows the nodes against which a job's output has spoken lately. Such a node fails jobs at once and so
// is always free, which would cost an array most of its tasks. The new jobs of the same user avoid it. All other jobs
// take it last, so a user who prints such errors keeps no node from anybody else.
type nodeErrors struct {
	// reports has those that hold, by node.
	reports map[uint32][]errorReport
	// isStale is set if they have changed since the jobs were translated.
	isStale bool
}

type errorReport struct {
	uid   uint32
	until sched.Time
}

// noteNode takes in a node's reports, and says whether it has any. n is nil if the node was removed.
func (e *nodeErrors) noteNode(number uint32, n *apiv1.Node, now sched.Time) bool {
	var reports []errorReport
	for _, f := range n.GetFaults() {
		if until := Time(f.AvoidUntil); until > now {
			reports = append(reports, errorReport{f.GetAvoidingUid(), until})
		}
	}
	e.isStale = e.isStale || !slices.Equal(reports, e.reports[number])
	if reports == nil {
		delete(e.reports, number)
		return false
	}
	if e.reports == nil {
		e.reports = map[uint32][]errorReport{}
	}
	e.reports[number] = reports
	return true
}

func (e *nodeErrors) takeStale() (isStale bool) {
	isStale, e.isStale = e.isStale, false
	return isStale
}

func (e *nodeErrors) nextExpiry() sched.Time {
	next := sched.Never
	for _, reports := range e.reports {
		for _, r := range reports {
			next = min(next, r.until)
		}
	}
	return next
}

// avoidedBy returns the nodes that a waiting job does without. A restart has its own suspects, and less patience.
func (e *nodeErrors) avoidedBy(v *fsm.View, j *apiv1.Job, partitions []string) (names []string) {
	if len(e.reports) == 0 || j.Status.Restarts > 0 || j.Status.Completing {
		return nil
	}
	var nodes []*apiv1.Node
	for number, reports := range e.reports {
		if !slices.ContainsFunc(reports, func(r errorReport) bool { return r.uid == j.Owner.GetUid() }) {
			continue
		}
		if n := v.Node(number); n != nil {
			nodes, names = append(nodes, n), append(names, n.Spec.Name)
		}
	}
	if len(nodes) == 0 || !fitsWithout(v, j, partitions, nodes) {
		return nil
	}
	slices.Sort(names)
	return names
}

// expireNodeErrors forgets the reports whose time is over, which changes nothing in the state.
func (m *Mirror) expireNodeErrors(v *fsm.View, now sched.Time) {
	if m.nodeErrors.nextExpiry() > now {
		return
	}
	for _, number := range slices.Sorted(maps.Keys(m.nodeErrors.reports)) {
		m.followNode(v, number)
	}
	if m.nodeErrors.takeStale() && !m.NodesOnly {
		m.rereadJobs(v)
		m.ReadOn(v)
	}
}
