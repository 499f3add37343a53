package mirror

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched"
)

// Mirror keeps a planner's view equal to the replicated state. The zero value is ready for Follow.
type Mirror struct {
	// NodesOnly leaves jobs and claims out. It is set before the first Follow.
	NodesOnly bool
	// LeavesOut, if set, names jobs to treat as absent, besides those of IsSetAside. The devices that they have stay in use.
	LeavesOut func(*apiv1.Job) bool

	// isIdle translates every node as empty.
	isIdle bool

	view *sched.View
	at   *apiv1.Revision
	// configured is the revision of the configuration that partitions were taken from; members the number of nodes then.
	configured *apiv1.Revision
	members    map[sched.NodeID]string
	// withImages are the partitions that had a default image then.
	withImages []string
	// hardware is what nodes have, made once for each specification.
	hardware map[sched.NodeID]hardware
	// customs are what reservations and preemption mean for jobs.
	customs customs
	// shortages are the nodes that reservations claim as replacements.
	shortages shortages
	// quotas are the limits that waiting jobs draw on, weights what decides about their order besides submission.
	quotas  quotas
	weights weights
	// outages are the storage outages that nodes report and jobs wait for.
	outages outages
	// suspects has the times at which waiting jobs stop avoiding their suspects.
	suspects suspectTimers
	// nodeErrors has the nodes on which the output of jobs has shown errors.
	nodeErrors nodeErrors
	// lenders has the jobs that are suspended for each: their ends move with its own.
	lenders map[uint32]map[uint32]bool
	// unread is the id from which on jobs have yet to be translated anew; 0 if none. partial tells that the view does not have these at all, again that
	// all are to be read once more afterwards.
	unread         uint32
	partial, again bool
	// poolsAt has the revisions of the configuration and the pools' status that the view's pools were taken from.
	poolsAt   [2]state.Rev
	resizable resizable
}

// View returns the planner's view; nil before the first Follow.
func (m *Mirror) View() *sched.View { return m.view }

// Rules returns the preemption rules as of the last Follow.
func (m *Mirror) Rules() *preempt.Rules { return m.customs.rules }

// NodeCount returns the number of nodes in the view.
func (m *Mirror) NodeCount() int { return len(m.members) }

// IsReading reports whether jobs have yet to be translated, for the first time or again.
func (m *Mirror) IsReading() bool { return m.unread != 0 }

// IsPartial reports whether the view lacks some pending jobs altogether.
func (m *Mirror) IsPartial() bool { return m.partial }

// Follow brings the planner's view up to the state, by the changes since the last call if they are still known. It returns true if
// it had to start from scratch: then everything that the caller put into the view is gone.
func (m *Mirror) Follow(v *fsm.View) (rebuilt bool) {
	changes, ok := v.ChangedSince(m.at)
	if m.view == nil || !ok {
		m.rebuild(v)
		return true
	}
	regroup := records.CompareRevisions(v.ConfigurationRevision(), m.configured) != 0
	if regroup && !proto.Equal(v.Configuration().GetSettings(), m.customs.configuration.GetSettings()) { // The network may be another.
		for n := range v.Nodes() {
			m.followNode(v, n.Number)
		}
	}
	m.followPools(v)
	anew := m.followRules(v)
	if regroup && !slices.Equal(m.withImages, partitionsWithImages(v)) {
		anew = true
	}
	m.followScale(v)
	for c := range changes {
		if m.NodesOnly && c.Kind != state.ChangeNode {
			continue
		}
		switch c.Kind {
		case state.ChangeJob, state.ChangeAttempt: // An attempt may keep nodes for its job.
			j := v.Job(c.Job)
			m.followJobRecord(v, c.Job, j)
			m.followClaimRecord(v, c.Job, j)
		case state.ChangeNode:
			regroup = m.followNode(v, c.Node) || regroup
			m.resizable.changes++
			m.noteNodeForShortages(v, c.Node)
		case state.ChangeLedger:
			if m.customs.rules.Any() { // What was saved is not lost if the job makes way.
				m.followClaim(v, c.Job)
			}
		case state.ChangeStep, state.ChangeCluster: // Steps share their allocation; the configuration is compared above.
		}
	}
	if regroup {
		m.followPartitions(v)
		m.shortages.isStale = true
	}
	m.followShortages(v)
	for _, id := range m.outages.takeStale() {
		m.followJob(v, id)
	}
	anew = m.nodeErrors.takeStale() || anew
	if anew && !m.NodesOnly {
		m.rereadJobs(v)
	}
	m.ReadOn(v)
	m.at = v.Revision()
	return false
}

func (m *Mirror) rebuild(v *fsm.View) {
	m.outages, m.nodeErrors, m.resizable.jobs = outages{}, nodeErrors{}, nil
	m.view, m.members, m.hardware = sched.NewView(), map[sched.NodeID]string{}, map[sched.NodeID]hardware{}
	for n := range v.Nodes() {
		m.followNode(v, n.Number)
	}
	m.nodeErrors.isStale = false // No job is translated yet.
	m.followPartitions(v)
	m.poolsAt = [2]state.Rev{}
	m.followPools(v)
	m.customs, m.quotas, m.weights, m.lenders = customs{}, quotas{}, weights{}, map[uint32]map[uint32]bool{}
	m.followRules(v)
	m.followShortages(v)
	m.followScale(v)
	m.at = v.Revision()
	if !m.NodesOnly {
		m.partial, m.unread = true, 0
		m.rereadJobs(v)
	}
	m.ReadOn(v)
}

// SliceOfJobs is how many jobs are translated between two passes: about 0.1 s of work, so that loading the queue delays no recovery.
const SliceOfJobs = 20_000

// rereadJobs has all jobs translated anew: those that have nodes at once.
func (m *Mirror) rereadJobs(v *fsm.View) {
	seen := map[uint32]bool{}
	for n := range v.Nodes() {
		for _, owner := range n.Owners {
			if id, _ := state.UnpackAttempt(owner); !seen[id] {
				seen[id] = true
				m.followJob(v, id)
				m.followClaim(v, id)
			}
		}
	}
	// A reading that is under way is finished first: else changes that follow one another would keep it from its end.
	m.again, m.unread = m.unread != 0, max(m.unread, 1)
}

// ReadOn translates the next slice of the jobs that are unread, and brings the quotas up to date.
func (m *Mirror) ReadOn(v *fsm.View) {
	defer m.followQuotaUse(v)
	if m.unread == 0 {
		return
	}
	left := SliceOfJobs
	for j := range v.ScanActiveJobs(m.unread) {
		if m.unread = j.Id; left == 0 {
			return
		}
		left--
		m.followJobRecord(v, j.Id, j)
		if j.Status.Attempt > 0 {
			m.followClaimRecord(v, j.Id, j)
		}
	}
	if m.unread, m.partial = 0, false; m.again {
		m.unread, m.again = 1, false
	}
}

// Plan is a pass over what was read so far.
func (m *Mirror) Plan(at sched.Time, limits sched.Limits) *sched.Decisions {
	limits.OnlyKeepers = m.partial
	d := m.view.Plan(at, limits)
	d.Complete = d.Complete && m.unread == 0
	return d
}

// Time is a time for the planner, rounded up: nothing begins before its time. 0 if unset.
func Time(t *timestamppb.Timestamp) sched.Time {
	if t == nil {
		return 0
	}
	return sched.Time(t.AsTime().Add(time.Millisecond - 1).UnixMilli())
}
