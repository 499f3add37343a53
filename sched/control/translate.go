package control

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/outage"
	"github.com/muster-hpc/muster/proto/suspension"
	"github.com/muster-hpc/muster/sched"
)

// mirror keeps a planner's view equal to the replicated state.
type mirror struct {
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
	// quotas are the limits that waiting jobs draw on, weights what decides about their order besides submission.
	quotas  quotas
	weights weights
	// outages are the storage outages that nodes report and jobs wait for.
	outages outages
	// lenders has the jobs that are suspended for each: their ends move with its own.
	lenders map[uint32]map[uint32]bool
	// unread is the id from which on jobs have yet to be translated anew; 0 if none. partial tells that the view does not have these at all, again that
	// all are to be read once more afterwards.
	unread         uint32
	partial, again bool
	// poolsAt has the revisions of the configuration and the pools' status that the view's pools were taken from.
	poolsAt [2]state.Rev
	// nodesOnly leaves jobs and claims out.
	nodesOnly bool
}

// follow brings the planner's view up to the state, by the changes since the last call if they are still known. It returns true if
// it had to start from scratch: then everything that the caller put into the view is gone.
func (m *mirror) follow(v *fsm.View) (rebuilt bool) {
	changes, ok := v.ChangedSince(m.at)
	if m.view == nil || !ok {
		m.rebuild(v)
		return true
	}
	regroup := fsm.CompareRevisions(v.ConfigurationRevision(), m.configured) != 0
	if regroup { // The network may be another.
		for n := range v.Nodes() {
			m.node(v, n.Number)
		}
	}
	m.followPools(v)
	anew := m.learn(v)
	if regroup && !slices.Equal(m.withImages, partitionsWithImages(v)) {
		anew = true
	}
	m.weighing(v)
	for c := range changes {
		if m.nodesOnly && c.Kind != state.ChangeNode {
			continue
		}
		switch c.Kind {
		case state.ChangeJob, state.ChangeAttempt: // An attempt may keep nodes for its job.
			j := v.Job(c.Job)
			m.jobRecord(v, c.Job, j)
			m.claimRecord(v, c.Job, j)
		case state.ChangeNode:
			regroup = m.node(v, c.Node) || regroup
		case state.ChangeLedger:
			if m.customs.rules.Any() { // What was saved is not lost if the job makes way.
				m.claim(v, c.Job)
			}
		case state.ChangeStep, state.ChangeCluster: // Steps share their allocation; the configuration is compared above.
		}
	}
	if regroup {
		m.partitions(v)
	}
	for _, id := range m.outages.takeStale() {
		m.job(v, id)
	}
	if anew && !m.nodesOnly {
		m.everyJob(v)
	}
	m.readOn(v)
	m.at = v.Revision()
	return false
}

func (m *mirror) rebuild(v *fsm.View) {
	m.outages = outages{}
	m.view, m.members, m.hardware = sched.NewView(), map[sched.NodeID]string{}, map[sched.NodeID]hardware{}
	for n := range v.Nodes() {
		m.node(v, n.Number)
	}
	m.partitions(v)
	m.poolsAt = [2]state.Rev{}
	m.followPools(v)
	m.customs, m.quotas, m.weights, m.lenders = customs{}, quotas{}, weights{}, map[uint32]map[uint32]bool{}
	m.learn(v)
	m.weighing(v)
	m.at = v.Revision()
	if !m.nodesOnly {
		m.partial, m.unread = true, 0
		m.everyJob(v)
	}
	m.readOn(v)
}

// sliceOfJobs is how many jobs are translated between two passes: about 0.1 s of work, so that loading the queue delays no recovery.
const sliceOfJobs = 20_000

// everyJob has all jobs translated anew: those that have nodes at once.
func (m *mirror) everyJob(v *fsm.View) {
	seen := map[uint32]bool{}
	for n := range v.Nodes() {
		for _, owner := range n.Owners {
			if id, _ := state.UnpackAttempt(owner); !seen[id] {
				seen[id] = true
				m.job(v, id)
				m.claim(v, id)
			}
		}
	}
	// A reading that is under way is finished first: else changes that follow one another would keep it from its end.
	m.again, m.unread = m.unread != 0, max(m.unread, 1)
}

// readOn translates the next slice of the jobs that are unread, and brings the quotas up to date.
func (m *mirror) readOn(v *fsm.View) {
	defer m.fill(v)
	if m.unread == 0 {
		return
	}
	left := sliceOfJobs
	for j := range v.ScanActiveJobs(m.unread) {
		if m.unread = j.Id; left == 0 {
			return
		}
		left--
		m.jobRecord(v, j.Id, j)
		if j.Status.Attempt > 0 {
			m.claimRecord(v, j.Id, j)
		}
	}
	if m.unread, m.partial = 0, false; m.again {
		m.unread, m.again = 1, false
	}
}

// plan is a pass over what was read so far.
func (m *mirror) plan(at sched.Time, limits sched.Limits) *sched.Decisions {
	limits.OnlyKeepers = m.partial
	d := m.view.Plan(at, limits)
	d.Complete = d.Complete && m.unread == 0
	return d
}

// untested is why a node gets no new work after a failure was charged to it.
const untested = "a job failure was attributed to it, and its health checks have not passed since"

// node takes in a node; true if the partitions must be looked at again.
func (m *mirror) node(v *fsm.View, number uint32) bool {
	id := sched.NodeID(number)
	n := v.RegisteredNode(number)
	m.outages.noteNode(number, n)
	if n == nil {
		m.view.RemoveNode(id)
		_, known := m.members[id]
		delete(m.members, id)
		delete(m.hardware, id)
		return known
	}
	s := n.Spec
	h := m.hardware[id]
	if h.spec != s {
		h = hardwareOf(s)
		m.hardware[id] = h
	}
	node := idleNode(v, id, h)
	node.Epoch, node.Reason, node.Suspect = n.Epoch, n.Reason, n.Suspect
	node.UsedCPUs, node.UsedGPUs, node.UsedGres = n.CpusAllocatedMask, n.GpusAllocatedMask, shares(n.GresAllocated)
	node.UsedMemoryMB, node.LentCPUs, node.Owners = n.MemoryAllocatedMb, n.CpusLentMask, len(n.Owners)
	node.UnusableCPUs, node.UnusableGPUs = n.CpusUnusableMask, n.GpusUnusableMask
	ailments(n, &node)
	node.Degraded = node.Degraded || n.LaunchFailures > 0 // Else a job spends all its tries on the node that stays free.
	switch {
	case n.State != apiv1.NodeState_NODE_STATE_UP:
		node.State = sched.NodeDown
	case n.Drain:
		node.State = sched.NodeDrained
	case outage.AgentAway(n):
		node.State, node.Reason, node.AgentAway = sched.NodeDrained, outage.Find(n).GetReason(), true
	case n.Untested:
		node.State, node.Reason, node.Untested = sched.NodeDrained, untested, true
	}
	if n.Power != nil {
		translatePower(n, &node)
	}
	m.view.SetNode(node)
	old, known := m.members[id]
	m.members[id] = s.Name
	return !known || old != s.Name
}

// idleNode translates a node as if it were up, healthy and empty.
func idleNode(v *fsm.View, id sched.NodeID, h hardware) sched.Node {
	s := h.spec
	place := v.Place(s)
	return sched.Node{
		ID: id, Name: s.Name, CPUs: s.Cpus, Cores: shape.CoresOf(s), MemoryMB: s.MemoryMb,
		GPUs: h.gpus, Wiring: h.wiring, NearCPUs: h.near, Gres: h.gres,
		Block: place.Block, Switches: place.Switches, Features: plannedFeatures(s), Profile: strings.Join(s.Profile, ", "),
		TmpDiskMB: s.TmpDiskMb,
	}
}

func (m *mirror) partitions(v *fsm.View) {
	var all []sched.Partition
	for _, p := range v.Configuration().GetPartitions() {
		all = append(all, partitionOf(v, p))
	}
	m.view.SetPartitions(all)
	m.configured = v.ConfigurationRevision()
	m.withImages = partitionsWithImages(v)
}

// partitionOf translates a partition with its registered nodes.
func partitionOf(v *fsm.View, p *apiv1.Partition) sched.Partition {
	part := sched.Partition{
		Name: p.Name, Tier: p.PriorityTier, Down: p.Down, Exclusive: p.Exclusive, MaxNodes: p.MaxNodes, MaxTimeS: p.MaxTimeS,
		DefaultMemoryPerCPUMB: p.DefaultMemoryPerCpuMb,
	}
	for number := range v.PartitionNodes(p.Name).All() {
		part.Nodes = append(part.Nodes, sched.NodeID(number))
	}
	return part
}

// job takes in a job if it waits, or begins again.
func (m *mirror) job(v *fsm.View, id uint32) { m.jobRecord(v, id, v.Job(id)) }

// jobRecord is job for a caller that has the record, which may be borrowed from a scan; nil if the job was removed.
func (m *mirror) jobRecord(v *fsm.View, id uint32, j *apiv1.Job) {
	if j != nil {
		m.array(v, j)
	}
	keep := keepOf(v, j)
	if j == nil || !ready(j) || j.Status.State != apiv1.JobState_JOB_STATE_PENDING && keep == nil {
		m.undraw(sched.JobID(id))
		m.view.RemoveJob(sched.JobID(id))
		return
	}
	waiting := m.waiting(v, j)
	waiting.Keep = keep
	m.outages.avoid(v, j, &waiting)
	m.view.SetJob(waiting)
}

// waiting is a job with its quotas, its whole priority and its rights.
func (m *mirror) waiting(v *fsm.View, j *apiv1.Job) sched.Job {
	waiting := waitingJob(v, j)
	requireContainers(v, j, &waiting)
	m.draw(v, j, &waiting)
	if m.weights.scale != nil {
		waiting.Priority = m.weights.scale.Of(j)
	}
	m.entitle(v, j, &waiting)
	return waiting
}

// waitingJob is a job as it waits for its next attempt.
func waitingJob(v *fsm.View, j *apiv1.Job) sched.Job {
	s := j.Status
	job := sched.Job{
		ID: sched.JobID(j.Id), Attempt: s.Attempt + 1, Partitions: j.Spec.Partitions, Priority: s.Priority, TimeLimitS: s.TimeLimitS,
		Request: request(j.Spec.Resources), Held: uint8(s.Held), Cleaning: s.Completing, Ahead: s.Ahead,
		BeginAt: millis(j.Spec.BeginTime), RetryAt: millis(s.NotBefore), TimeMinS: j.Spec.TimeMinS,
		Shown: sched.Reason{Code: codeOf[s.Reason], Sentence: s.Sentence},
	}
	if len(job.Partitions) == 0 {
		job.Partitions = []string{s.Partition}
	} else if len(job.Partitions) > 1 { // As in Slurm, higher tiers are tried first.
		tier := func(name string) uint32 { return max(1, v.Partition(name).GetPriorityTier()) }
		job.Partitions = slices.SortedStableFunc(slices.Values(job.Partitions), func(a, b string) int { return cmp.Compare(tier(b), tier(a)) })
		openTo(v, j, &job)
	}
	until := func(asked *sched.Request, r *apiv1.ResourceRequest) {
		if asked.Switches > 0 {
			asked.SwitchesUntil = sched.Time(fsm.FewSwitchesUntil(v, j, r).UnixMilli())
		}
	}
	until(&job.Request, j.Spec.Resources)
	for i, c := range j.Spec.Resources.GetComponents() {
		until(&job.Request.Components[i], c)
	}
	asArray(j, &job)
	job.Request.Spares, job.Request.SparePercent = j.Spec.Recovery.GetSpares(), j.Spec.Recovery.GetSparePercent()
	return job
}

// groupOf is a group of nodes, only those that are among some, or all if that is nil.
func groupOf(g *apiv1.NodeGroup, some map[uint32]bool) sched.Group {
	group := sched.Group{CPUs: g.CpuMask, GPUs: g.GpuMask, MemoryMB: g.MemoryMb, Tasks: g.Tasks, Gres: shares(g.Gres), Component: g.Component}
	for _, n := range g.Nodes {
		if some == nil || some[n] {
			group.Nodes = append(group.Nodes, sched.NodeID(n))
		}
	}
	return group
}

func request(r *apiv1.ResourceRequest) sched.Request {
	asked := sched.Request{
		NodesMin: r.GetNodesMin(), NodesMax: r.GetNodesMax(), Tasks: r.GetNtasks(), TasksPerNode: r.GetNtasksPerNode(),
		CPUsPerTask: r.GetCpusPerTask(), MemoryPerNodeMB: r.GetMemoryPerNodeMb(), MemoryPerCPUMB: r.GetMemoryPerCpuMb(),
		MemoryPerGPUMB: r.GetMemoryPerGpuMb(), MemoryAll: r.GetMemoryAll(), GPUsPerNode: r.GetGpusPerNode(),
		GPUsTotal: r.GetGpusTotal(), GPUsPerTask: r.GetGpusPerTask(), GPUType: r.GetGpuType(), Whole: r.GetExclusive(),
		Include: r.GetNodeList(), Exclude: r.GetExclude(), TasksPerGPU: r.GetNtasksPerGpu(), CPUsPerGPU: r.GetCpusPerGpu(),
		Overcommit: r.GetOvercommit(), Constraint: r.GetConstraint(), Switches: r.GetSwitches(), Segment: r.GetSegment(),
		OneThreadPerCore: r.GetOneThreadPerCore(), Contiguous: r.GetContiguous(), MixedProfiles: r.GetMixedProfiles(),
		Prefer: r.GetPrefer(), MinCPUs: r.GetMinCpusPerNode(), TmpDiskMB: r.GetTmpDiskMb(),
	}
	for _, c := range r.GetComponents() {
		asked.Components = append(asked.Components, request(c))
	}
	for _, g := range r.GetGres() {
		asked.Gres = append(asked.Gres, sched.Gres{Name: g.Name, Type: g.Type, Count: g.Count})
	}
	return asked
}

// claim takes in what the job's current attempt owns.
func (m *mirror) claim(v *fsm.View, id uint32) { m.claimRecord(v, id, v.Job(id)) }

// claimRecord is claim for a caller that has the job's record; nil if the job was removed.
func (m *mirror) claimRecord(v *fsm.View, id uint32, j *apiv1.Job) {
	lenders := m.lenders[id]
	delete(m.lenders, id)
	for lender := range lenders {
		m.claim(v, lender)
	}
	var a *apiv1.Attempt
	if j != nil && j.Status.Attempt > 0 {
		a = v.Attempt(id, j.Status.Attempt)
	}
	if a == nil || a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDED && len(a.Kept) == 0 {
		m.view.RemoveClaim(sched.JobID(id))
		return
	}
	for _, by := range a.Suspension.GetForJobs() {
		if !suspension.Holds(a.Suspension) {
			break
		}
		if m.lenders[by] == nil {
			m.lenders[by] = map[uint32]bool{}
		}
		m.lenders[by][id] = true
	}
	c := sched.Claim{Job: sched.JobID(id), End: endOf(v, a), Window: a.Reservation, Yields: m.yield(v, a)}
	left := map[uint32]bool{}
	for _, n := range a.Unaccounted {
		left[n] = true
	}
	for _, g := range a.Placement.GetGroups() {
		if group := groupOf(g, left); len(group.Nodes) > 0 {
			c.Groups = append(c.Groups, group)
		}
	}
	c.Groups = append(c.Groups, keptGroups(a, nil)...)
	drawn(v, j, a, &c)
	m.view.SetClaim(c)
}

// endOf is the latest time at which an attempt's limit ends it.
func endOf(v *fsm.View, a *apiv1.Attempt) sched.Time {
	if a.KeepUntil != nil {
		return millis(a.KeepUntil)
	}
	if a.State == apiv1.AttemptState_ATTEMPT_STATE_ENDING {
		return millis(a.EndTime)
	}
	end := sched.Never
	if n := fsm.NoticeOf(a); n != nil {
		end = millis(n.Time) + sched.Time(n.LeadS)*1000
	}
	if a.TimeLimitS == fsm.Unlimited || a.TimeLimitS == 0 {
		return end
	}
	from := a.StartTime
	if from == nil {
		from = a.PlaceTime
	}
	stands := standstill(v, a.Suspension)
	if stands == sched.Never {
		return end
	}
	return min(end, millis(from)+sched.Time(a.TimeLimitS)*1000+stands)
}

// standstill is for how many milliseconds an attempt will have been suspended if those who have its CPUs run to their limits; Never if nobody can say.
func standstill(v *fsm.View, s *apiv1.Suspension) sched.Time {
	if !suspension.Holds(s) {
		return sched.Time(s.GetBeforeMs())
	}
	until := millis(s.Since)
	for _, id := range s.ForJobs {
		until = max(until, endOf(v, v.Attempt(id, v.Job(id).Status.Attempt)))
	}
	if s.ByOperator || until == sched.Never {
		return sched.Never
	}
	return sched.Time(s.BeforeMs) + until - millis(s.Since)
}

// millis is a time for the planner, rounded up: nothing begins before its time. 0 if unset.
func millis(t *timestamppb.Timestamp) sched.Time {
	if t == nil {
		return 0
	}
	return sched.Time(t.AsTime().Add(time.Millisecond - 1).UnixMilli())
}

// reasonOf and codeOf translate the planner's codes.
var reasonOf = map[sched.Code]apiv1.WaitReason{
	sched.None:               apiv1.WaitReason_WAIT_REASON_UNSPECIFIED,
	sched.Resources:          apiv1.WaitReason_WAIT_REASON_RESOURCES,
	sched.Priority:           apiv1.WaitReason_WAIT_REASON_PRIORITY,
	sched.HeldUser:           apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER,
	sched.HeldAdmin:          apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN,
	sched.BeginTime:          apiv1.WaitReason_WAIT_REASON_BEGIN_TIME,
	sched.NodeNotAvail:       apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL,
	sched.PartitionDown:      apiv1.WaitReason_WAIT_REASON_PARTITION_DOWN,
	sched.PartitionNodeLimit: apiv1.WaitReason_WAIT_REASON_PARTITION_NODE_LIMIT,
	sched.PartitionTimeLimit: apiv1.WaitReason_WAIT_REASON_PARTITION_TIME_LIMIT,
	sched.Backoff:            apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF,
	sched.Cleaning:           apiv1.WaitReason_WAIT_REASON_CLEANING,
	sched.BadConstraints:     apiv1.WaitReason_WAIT_REASON_BAD_CONSTRAINTS,
	sched.Dependency:         apiv1.WaitReason_WAIT_REASON_DEPENDENCY,
	sched.DependencyNever:    apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED,
	sched.Licenses:           apiv1.WaitReason_WAIT_REASON_LICENSES,
	sched.InReservation:      apiv1.WaitReason_WAIT_REASON_RESERVATION,
	sched.ReservationDeleted: apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED,
	sched.ArrayLimit:         apiv1.WaitReason_WAIT_REASON_JOB_ARRAY_TASK_LIMIT,
	sched.AssociationLimit:   apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT,
	sched.QosLimit:           apiv1.WaitReason_WAIT_REASON_QOS_LIMIT,
	sched.Deadline:           apiv1.WaitReason_WAIT_REASON_DEADLINE,
	sched.NodesStarting:      apiv1.WaitReason_WAIT_REASON_NODES_STARTING,
	sched.PoolUnavailable:    apiv1.WaitReason_WAIT_REASON_POOL_UNAVAILABLE,
}

var codeOf = func() map[apiv1.WaitReason]sched.Code {
	m := map[apiv1.WaitReason]sched.Code{apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE: sched.HeldUser} // the planner leaves that reason alone
	for code, reason := range reasonOf {
		m[reason] = code
	}
	return m
}()

// placement translates a decision back.
func placement(groups []sched.Group, epochs []uint32) *apiv1.Placement {
	if len(groups) == 0 {
		return nil
	}
	out := &apiv1.Placement{Epochs: epochs}
	for _, g := range groups {
		group := &apiv1.NodeGroup{CpuMask: g.CPUs, GpuMask: g.GPUs, MemoryMb: g.MemoryMB, Tasks: g.Tasks, Component: g.Component}
		for _, s := range g.Gres {
			group.Gres = append(group.Gres, &apiv1.GresShare{Name: s.Name, Mask: s.Units})
		}
		for _, n := range g.Nodes {
			group.Nodes = append(group.Nodes, uint32(n))
		}
		out.Groups = append(out.Groups, group)
	}
	return out
}
