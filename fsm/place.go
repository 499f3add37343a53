package fsm

import (
	"cmp"
	"fmt"
	"path"
	"slices"

	"github.com/muster-hpc/muster/proto/dependency"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
)

const (
	attemptPreparing = apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	attemptRunning   = apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	attemptEnding    = apiv1.AttemptState_ATTEMPT_STATE_ENDING
	attemptEnded     = apiv1.AttemptState_ATTEMPT_STATE_ENDED
	nodeUp           = apiv1.NodeState_NODE_STATE_UP
	nodeDown         = apiv1.NodeState_NODE_STATE_DOWN
)

// place gives a pending job an attempt, or a preparing attempt another placement. It is refused as a whole if one part of what
// the planner knew is stale.
func (m *Machine) place(p *logv1.Place) *logv1.Result {
	job := m.s.Job(p.JobId)
	if job == nil {
		return txn.Refused(txn.Refuse("JOB_UNKNOWN", txn.JobSubject(p.JobId), "job %d does not exist", p.JobId))
	}
	if refusal := checkRestoreSettled(&m.s.View, job.Id); refusal != nil {
		return txn.Refused(refusal)
	}
	current := m.s.Attempt(job.Id, job.Status.Attempt)
	replacing := current != nil && p.Attempt == current.Number && current.State == attemptPreparing
	refusal := m.checkPlacing(p, job, current, replacing)
	if refusal == nil {
		job, refusal = withPlacedLimit(p, job)
	}
	if refusal == nil && !replacing {
		refusal = m.checkElement(p, job)
	}
	if refusal == nil {
		refusal = m.checkPartitionOf(p)
	}
	if refusal == nil {
		refusal = m.checkSuspends(p)
	}
	if refusal == nil {
		refusal = m.checkPlacement(p, job, current, replacing)
	}
	if refusal == nil {
		refusal = gang.Check(&m.s.View, p, job)
	}
	if refusal == nil {
		refusal = gang.CheckNetwork(&m.s.View, p, job)
	}
	if refusal == nil {
		refusal = m.checkQuotas(p, job)
	}
	if refusal == nil {
		refusal = gang.CheckIMEXChannel(&m.s.View, p)
	}
	if refusal == nil {
		refusal = containers.CheckPlacement(&m.s.View, p, job)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if replacing {
		for _, node := range p.Unprepared {
			m.markUnprepared(m.s.Attempt(job.Id, p.Attempt), node, p.Sentence)
		}
		m.leaveNodes(m.s.Attempt(job.Id, p.Attempt), p.Placement)
		current = m.s.Attempt(job.Id, p.Attempt)
		m.dropKept(current, allKept) // The new placement has what is still wanted of it.
		current = m.s.Attempt(job.Id, p.Attempt)
	} else {
		m.stopKeeping(current)
		current = nil
	}
	if p.ArrayIndex != nil && !replacing {
		return m.placeElement(p, job)
	}
	m.takeNodes(p, job, current)
	return &logv1.Result{Attempt: p.Attempt}
}

// beginsEarly reports whether a job may be placed though nodes have yet to account for its last attempt: it begins again in place, and has nodes
// for as long as it keeps them.
func beginsEarly(job *apiv1.Job, last *apiv1.Attempt) bool {
	isDecided := !diagnosis.IsOpen(last.GetDiagnosis()) && !restarts.IsPending(last)
	return job.Status.Completing && last.GetKeepUntil() != nil && last.FinalState == jobPending && isDecided
}

// checkPlacing checks the job's side.
func (m *Machine) checkPlacing(p *logv1.Place, job *apiv1.Job, current *apiv1.Attempt, replacing bool) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	if replacing {
		if p.PlacementNumber != current.Fence.Placement+1 {
			return txn.Refuse("PLACEMENT_STALE", subject, "attempt %d of job %d has placement %d; %d cannot follow",
				current.Number, job.Id, current.Fence.Placement, p.PlacementNumber)
		}
		return checkLeaving(p, current)
	}
	early := beginsEarly(job, current)
	switch {
	case job.Status.State != jobPending && !early:
		return txn.Refuse("JOB_NOT_PENDING", subject, "job %d is no longer pending", job.Id)
	case job.Status.Held != 0:
		return txn.Refuse("JOB_HELD", subject, "job %d is held", job.Id)
	case p.Attempt != job.Status.Attempt+1 || p.PlacementNumber != 1:
		return txn.Refuse("ATTEMPT_STALE", subject, "job %d has had %d attempts; attempt %d, placement %d cannot follow",
			job.Id, job.Status.Attempt, p.Attempt, p.PlacementNumber)
	case current != nil && current.State != attemptEnded && !early:
		return txn.Refuse("ATTEMPT_UNACCOUNTED", subject, "cleanup of attempt %d of job %d is not confirmed on every node", current.Number, job.Id)
	case state.Ended(job.Status.State):
		return txn.Refuse("JOB_ENDED", subject, "job %d has ended", job.Id)
	case len(p.Unprepared) > 0:
		return txn.Refuse("PLACEMENT_INVALID", subject, "only a new placement of a preparing attempt is without nodes that did not prepare")
	}
	return nil
}

// checkLeaving checks that the nodes said not to have prepared are in the attempt and leave it.
func checkLeaving(p *logv1.Place, a *apiv1.Attempt) *apiv1.ErrorDetail {
	to := records.NodesOf(p.Placement)
	for _, node := range p.Unprepared {
		if _, index := holding(a, node); index < 0 || slices.Contains(to, node) {
			return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(p.JobId), "node %d is said not to have prepared, but does not leave the attempt", node)
		}
	}
	return nil
}

func (m *Machine) checkPartitionOf(p *logv1.Place) *apiv1.ErrorDetail {
	partition := m.s.Partition(p.Partition)
	switch {
	case partition == nil:
		return records.RefuseUnknownPartition(&m.s.View, p.Partition)
	case partition.Down:
		return txn.Refuse("PARTITION_DOWN", "partition "+p.Partition, "partition %s is down", p.Partition)
	default:
		return nil
	}
}

// checkPlacement checks the nodes' side.
func (m *Machine) checkPlacement(p *logv1.Place, job *apiv1.Job, current *apiv1.Attempt, replacing bool) *apiv1.ErrorDetail {
	invalid := func(why string, args ...any) *apiv1.ErrorDetail {
		return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(job.Id), "the placement of job %d %s", job.Id, fmt.Sprintf(why, args...))
	}
	nodes := 0
	for _, g := range p.Placement.GetGroups() {
		nodes += len(g.Nodes)
		if g.Tasks == 0 || g.Tasks > shape.MaxTasks {
			return invalid("has %d tasks on a node", g.Tasks)
		}
	}
	if nodes == 0 || nodes != len(p.Placement.Epochs) {
		return invalid("has %d nodes and %d epochs", nodes, len(p.Placement.GetEpochs()))
	}
	if shape.Tasks(p.Placement) > shape.MaxTasks {
		return invalid("has more than %d tasks", shape.MaxTasks)
	}
	if o := job.Spec.TaskOptions; job.Spec.Kind == apiv1.JobKind_JOB_KIND_RUN && len(o.GetPrograms()) > 0 {
		if refusal := admission.CheckPrograms(o, shape.Tasks(p.Placement)); refusal != nil {
			return invalid("does not fit its programs: %s", refusal.Sentence)
		}
	}
	check := placementCheck{
		m: m, job: job, partition: m.s.Partition(p.Partition), components: shape.Components(job.Spec.Resources),
		seen: make(map[uint32]bool, nodes), suspends: p.Suspends,
	}
	if replacing {
		check.own = current
	}
	check.learn(job, p, current)
	var refusal *apiv1.ErrorDetail
	if check.reserved, refusal = m.reservations.ScopeOf(&m.s.View, p, job, check.own, runs.LeewayOf(&m.s.View, job)); refusal != nil {
		return refusal
	}
	if refusal := check.nodes(p.Placement); refusal != nil {
		return refusal
	}
	if !replacing {
		if refusal := check.reserved.CheckLicenses(job); refusal != nil {
			return refusal
		}
	}
	if spares := len(records.NodesOf(p.Spares)); spares != len(p.Spares.GetEpochs()) {
		return invalid("has %d spare nodes and %d epochs of them", spares, len(p.Spares.GetEpochs()))
	}
	check.spares = true
	return check.nodes(p.Spares)
}

// placementCheck checks one node of a placement after the other.
type placementCheck struct {
	m         *Machine
	own       *apiv1.Attempt // the attempt that is given another placement
	keeper    uint64         // the attempt of the job that keeps nodes for it
	kept      map[uint32]*apiv1.Leftover
	spares    bool            // it looks at spare nodes
	busy      map[uint32]bool // nodes that have yet to account for an earlier attempt of the job
	job       *apiv1.Job
	partition *apiv1.Partition
	// components are what the job asks for; each group is for one of them.
	components []*apiv1.ResourceRequest
	seen       map[uint32]bool // only looked up, never ranged over
	reserved   *reservations.Scope
	suspends   []uint32 // jobs that lend their CPUs
}

// learn notes what is kept for the job, and where earlier attempts of it may still be.
func (c *placementCheck) learn(job *apiv1.Job, p *logv1.Place, last *apiv1.Attempt) {
	if len(last.GetKept()) > 0 {
		c.keeper, c.kept = state.PackAttempt(job.Id, last.Number), make(map[uint32]*apiv1.Leftover, len(last.Kept))
		for _, l := range last.Kept {
			c.kept[l.Node] = l
		}
	}
	for a := range c.m.s.Unconcluded(job.Id) {
		if a.Number == p.Attempt {
			continue
		}
		if c.busy == nil {
			c.busy = make(map[uint32]bool, len(a.Unaccounted))
		}
		for _, n := range a.Unaccounted {
			c.busy[n] = true
		}
	}
}

func (c *placementCheck) nodes(p *apiv1.Placement) *apiv1.ErrorDetail {
	i := 0
	for _, g := range p.GetGroups() {
		for _, number := range g.Nodes {
			if refusal := c.node(number, p.Epochs[i], g); refusal != nil {
				return refusal
			}
			i++
		}
	}
	return nil
}

func (c *placementCheck) node(number, epoch uint32, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	n := c.m.s.Node(number)
	if n == nil {
		return txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", number), "there is no node with the number %d", number)
	}
	name, subject := n.Spec.Name, "node "+n.Spec.Name
	partition := c.partitionOf(g)
	if partition == nil || partition.Down {
		return txn.Refuse("PARTITION_DOWN", txn.JobSubject(c.job.Id), "the partition of component %d is down or was removed", g.Component)
	}
	stays := false
	if c.own != nil {
		_, index := holding(c.own, number)
		stays = index >= 0
	}
	switch {
	case c.seen[number]:
		return txn.Refuse("PLACEMENT_INVALID", subject, "node %s is in the placement twice", name)
	case c.spares && stays:
		return txn.Refuse("NODE_UNACCOUNTED", subject, "node %s has not confirmed cleanup of the placement that it leaves; it cannot be a spare yet", name)
	case n.State != nodeUp:
		return txn.Refuse("NODE_DOWN", subject, "node %s is down", name)
	case n.Drain && !stays: // What is on a drained node stays there.
		return txn.Refuse("NODE_DRAINED", subject, "node %s is drained: %s", name, n.Reason)
	case n.Suspect && !stays:
		return txn.Refuse("NODE_SUSPECT", subject, "nothing was heard of node %s for a while; it gets no new work until it is", name)
	case n.Untested && !stays && c.kept[number] == nil: // What a job keeps is known to be good for it.
		return txn.Refuse("NODE_UNTESTED", subject, "hardware of node %s failed; it gets no new work until its checks have run", name)
	case c.busy[number]:
		return txn.Refuse("NODE_UNACCOUNTED", subject, "node %s has not confirmed cleanup of an earlier attempt of the job", name)
	case c.own != nil && isUnprepared(c.own, number):
		return txn.Refuse("NODE_UNPREPARED", subject, "node %s could not prepare this attempt before", name)
	case n.Epoch != epoch:
		return txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d, not %d", name, n.Epoch, epoch)
	case !c.m.s.PartitionNodes(partition.Name).Has(number):
		return txn.Refuse("NODE_NOT_IN_PARTITION", subject, "node %s is not in partition %s", name, partition.Name)
	case shape.Count(g.CpuMask) == 0:
		return txn.Refuse("PLACEMENT_INVALID", subject, "the placement takes no CPU of node %s", name)
	case shape.Beyond(g.CpuMask, n.Spec.Cpus), shape.Beyond(g.GpuMask, uint32(len(n.Spec.Gpus))):
		return txn.Refuse("PLACEMENT_INVALID", subject, "the placement takes devices that node %s does not have", name)
	}
	c.seen[number] = true
	if !stays {
		if refusal := cmp.Or(c.reserved.CheckNode(n), c.reserved.CheckShares(n, g), gang.CheckNeighbours(&c.m.s.View, c.job, partition, n, g)); refusal != nil {
			return refusal
		}
	}
	if refusal := checkGres(n, g); refusal != nil {
		return refusal
	}
	if refusal := c.usable(n, g); refusal != nil {
		return refusal
	}
	return c.free(n, g)
}

// partitionOf returns the partition of a group's component; nil if it was removed.
func (c *placementCheck) partitionOf(g *apiv1.NodeGroup) *apiv1.Partition {
	if int(g.Component) < len(c.components) && c.components[g.Component].GetComponentPartition() != "" {
		return c.m.s.Partition(c.components[g.Component].ComponentPartition)
	}
	return c.partition
}

// free checks that what the placement takes is nobody else's.
func (c *placementCheck) free(n *apiv1.Node, g *apiv1.NodeGroup) *apiv1.ErrorDetail {
	name, subject := n.Spec.Name, "node "+n.Spec.Name
	cpus, gpus, memory, others := n.CpusAllocatedMask, n.GpusAllocatedMask, n.MemoryAllocatedMb, n.Owners
	gres := n.GresAllocated
	if c.own != nil {
		key := state.PackAttempt(c.own.JobId, c.own.Number)
		if held, _ := holding(c.own, n.Number); held != nil {
			if held.leftover {
				return txn.Refuse("NODE_UNACCOUNTED", subject, "node %s has not confirmed cleanup of an earlier placement of this attempt", name)
			}
			cpus, gpus, memory = shape.Without(cpus, held.cpus), shape.Without(gpus, held.gpus), memory-held.memory
			gres = shape.GresWithout(gres, held.gres)
			others = slices.DeleteFunc(slices.Clone(others), func(o uint64) bool { return o == key })
		}
	}
	if l := c.kept[n.Number]; l != nil {
		cpus, gpus, memory = shape.Without(cpus, l.CpuMask), shape.Without(gpus, l.GpuMask), memory-l.MemoryMb
		gres = shape.GresWithout(gres, l.Gres)
		others = slices.DeleteFunc(slices.Clone(others), func(o uint64) bool { return o == c.keeper })
	}
	if len(c.suspends) > 0 || len(n.CpusLentMask) > 0 {
		cpus, others = c.withoutLenders(n, cpus, others)
	}
	switch {
	case shape.Overlap(cpus, g.CpuMask):
		return txn.Refuse("CPUS_TAKEN", subject, "CPUs of node %s that the placement takes belong to another job", name)
	case shape.Overlap(gpus, g.GpuMask):
		return txn.Refuse("GPUS_TAKEN", subject, "GPUs of node %s that the placement takes belong to another job", name)
	case shape.GresOverlap(gres, g.Gres):
		return txn.Refuse("GRES_TAKEN", subject, "devices of node %s that the placement takes belong to another job", name)
	case memory+g.MemoryMb > n.Spec.MemoryMb || memory+g.MemoryMb < memory:
		return txn.Refuse("MEMORY_TAKEN", subject, "node %s has %d MiB of memory, %d are taken, %d more are asked for",
			name, n.Spec.MemoryMb, memory, g.MemoryMb)
	case (c.partitionOf(g).GetExclusive() || int(g.Component) < len(c.components) && c.components[g.Component].GetExclusive()) && len(others) > 0:
		return txn.Refuse("NODE_SHARED", subject, "the job wants node %s for itself, and another job is there", name)
	}
	for _, o := range others {
		id, _ := state.UnpackAttempt(o)
		if other := c.m.s.Job(id); c.m.exclusiveOn(other, n.Number) {
			return txn.Refuse("NODE_EXCLUSIVE", subject, "job %d has node %s for itself", id, name)
		}
	}
	return nil
}

// leaveNodes gives up the nodes that a new placement of a preparing attempt does not have. They keep their devices until they
// have accounted for the attempt; those that stay give theirs back for a moment, to take what the new placement says.
func (m *Machine) leaveNodes(a *apiv1.Attempt, to *apiv1.Placement) {
	stays := setOf(records.NodesOf(to))
	next := state.CopyAttempt(a)
	next.Revision = m.rev
	next.Leftovers = slices.Clone(a.Leftovers)
	i := 0
	for _, g := range a.Placement.Groups {
		for _, n := range g.Nodes {
			if stays[n] {
				m.freeDevices(a, n)
			} else {
				next.Leftovers = append(next.Leftovers, &apiv1.Leftover{
					Node: n, Placement: a.Fence.Placement, Epoch: a.Placement.Epochs[i],
					CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Gres: g.Gres,
				})
				m.s.Touch(n)
			}
			i++
		}
	}
	m.s.PutAttempt(next)
}

// takeNodes stores a checked placement. old is the attempt when it replaces one, else nil.
func (m *Machine) takeNodes(p *logv1.Place, job *apiv1.Job, old *apiv1.Attempt) {
	a := &apiv1.Attempt{
		JobId: job.Id, Number: p.Attempt, Revision: m.rev, State: attemptPreparing, Placement: p.Placement,
		Fence:     &apiv1.Fence{Incarnation: m.s.Incarnation(), Attempt: p.Attempt, Placement: p.PlacementNumber},
		PlaceTime: m.now(), TimeLimitS: m.reservations.TimeLimitOf(&m.s.View, p, job, old), Reservation: p.Reservation,
	}
	a.FenceDelayMs = chooseFenceDelayMs(&m.s.View, job.Spec)
	if old != nil {
		a.PlaceTime, a.Leftovers, a.Signals, a.Unprepared, a.Notice = old.PlaceTime, old.Leftovers, old.Signals, old.Unprepared, old.Notice
		a.FenceDelayMs = old.FenceDelayMs // The nodes that stay have prepared with it.
		a.TurnUsedS = old.TurnUsedS
	} else {
		a.TurnUsedS = runs.TurnUsedS(&m.s.View, job)
	}
	a.ImexChannel, _ = gang.ChooseIMEXChannel(&m.s.View, job.Id, p) // gang.CheckIMEXChannel has found one, if one is needed.
	a.Kept = m.takeSpares(p, state.PackAttempt(job.Id, p.Attempt))
	for _, g := range p.Placement.Groups {
		for _, n := range g.Nodes {
			a.Unaccounted = append(a.Unaccounted, n)
			m.takeDevices(n, state.PackAttempt(job.Id, p.Attempt), g)
			m.s.Touch(n)
		}
	}
	for _, l := range a.Leftovers {
		a.Unaccounted = append(a.Unaccounted, l.Node)
	}
	limit, mayBeCapped := runs.FirstLimit(&m.s.View, m.reservations.Book(&m.s.View), inPartition(job, p.Partition), a)
	if mayBeCapped {
		a.TimeLimitS = limit.Seconds
	}
	m.s.PutAttempt(a)
	m.changeJob(job, func(s *apiv1.JobStatus) {
		if mayBeCapped {
			limit.Show(s)
		}
		s.PartitionContainer = containers.DefaultOfPartition(&m.s.View, job, p.Partition)
		if s.Completing { // It begins before its last attempt is concluded.
			m.countRestart(s, m.s.Attempt(job.Id, s.Attempt))
		}
		s.State, s.Attempt, s.Partition, s.Completing = jobConfiguring, p.Attempt, p.Partition, false
		s.Reason, s.Sentence, s.NotBefore, s.EndTime = apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, "", nil, nil
		s.ExitCode, s.ExitSignal, s.DerivedExitCode, s.DerivedExitSignal = 0, 0, 0, 0
		s.Suspension = nil
		m.showPlacement(s, p.Placement)
		for _, d := range job.Spec.Dependencies {
			if d.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING { // It was not clear before which element this is.
				outputs.GiveInputs(m.tx(), s, outputs.FindProducers(&m.s.View, job, dependency.Of(d)))
			}
		}
	})
	m.putFirstStep(m.s.Job(job.Id), a)
	m.borrow(job.Id, p.Suspends)
}

// inPartition returns a job, or a copy that is not stored, with the partition in which it is being placed.
func inPartition(job *apiv1.Job, partition string) *apiv1.Job {
	if job.Status.Partition == partition {
		return job
	}
	moved := state.CopyJob(job)
	moved.Status = state.CopyJobStatus(job.Status)
	moved.Status.Partition = partition
	return moved
}

// takeSpares makes an attempt the owner of its spare nodes.
func (m *Machine) takeSpares(p *logv1.Place, owner uint64) []*apiv1.Leftover {
	var spares []*apiv1.Leftover
	for _, g := range p.Spares.GetGroups() {
		for _, n := range g.Nodes {
			m.takeDevices(n, owner, g)
			spares = append(spares, &apiv1.Leftover{
				Node: n, Placement: p.PlacementNumber, Epoch: p.Spares.Epochs[len(spares)], CpuMask: g.CpuMask, GpuMask: g.GpuMask,
				MemoryMb: g.MemoryMb, Gres: g.Gres,
			})
		}
	}
	return spares
}

// firstStepID returns the step that starts with the attempt and whose end ends it.
func firstStepID(kind apiv1.JobKind) (uint32, bool) {
	switch kind {
	case apiv1.JobKind_JOB_KIND_BATCH:
		return BatchStep, true
	case apiv1.JobKind_JOB_KIND_RUN:
		return 0, true
	default:
		return 0, false
	}
}

// putFirstStep creates the batch step on the first node, or step 0 over all nodes; a new placement lays it out anew.
func (m *Machine) putFirstStep(job *apiv1.Job, a *apiv1.Attempt) {
	id, has := firstStepID(job.Spec.Kind)
	if !has {
		return
	}
	spec := job.Spec
	step := &apiv1.Step{
		JobId: job.Id, Id: id, Attempt: a.Number, Revision: m.rev, State: apiv1.StepState_STEP_STATE_PREPARING,
		Placement: a.Placement, CreateTime: m.now(), NodeList: job.Status.NodeList, NumTasks: job.Status.NumTasks,
		Spec: &apiv1.StepSpec{
			Args: spec.Args, EnvironmentBlob: spec.EnvironmentBlob, WorkDir: spec.WorkDir,
			StdinPath: spec.StdinPath, StdoutPath: spec.StdoutPath, StderrPath: spec.StderrPath, OpenAppend: spec.OpenAppend,
			Umask: spec.Umask, Resources: spec.Resources, TaskOptions: spec.TaskOptions, SubmitHost: spec.SubmitHost,
			WarnSignal: spec.WarnSignal, NoKill: spec.NoKill,
		},
	}
	switch spec.Kind {
	case apiv1.JobKind_JOB_KIND_BATCH:
		g := a.Placement.Groups[0]
		step.Spec.Name, step.NumTasks = "batch", 1
		step.NodeList = m.s.Node(g.Nodes[0]).Spec.Name
		step.Placement = &apiv1.Placement{Epochs: a.Placement.Epochs[:1], Groups: []*apiv1.NodeGroup{
			{Nodes: g.Nodes[:1], CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Tasks: 1, Gres: g.Gres},
		}}
	default:
		step.Spec.Name = path.Base(spec.Args[0])
	}
	step.Unreported = records.NodesOf(step.Placement)
	step.Containers = containers.OfFirstStep(job)
	if m.s.Step(job.Id, a.Number, id) == nil {
		blobs.Hold(m.tx(), step.Spec.EnvironmentBlob)
	}
	m.s.PutStep(step)
}

// exclusiveOn reports whether a placed job has one of its nodes for itself.
func (m *Machine) exclusiveOn(job *apiv1.Job, node uint32) bool {
	if job == nil {
		return false
	}
	isExclusive := func(r *apiv1.ResourceRequest) bool {
		return r.GetExclusive() || m.s.Partition(cmp.Or(r.GetComponentPartition(), job.Status.Partition)).GetExclusive()
	}
	components := job.Spec.Resources.GetComponents()
	if len(components) == 0 {
		return isExclusive(job.Spec.Resources)
	}
	for _, g := range m.s.Attempt(job.Id, job.Status.Attempt).GetPlacement().GetGroups() {
		if slices.Contains(g.Nodes, node) {
			return int(g.Component) < len(components) && isExclusive(components[g.Component])
		}
	}
	return isExclusive(nil)
}

// findExcess says what a quota would exceed if a job's attempt were replaced by another; empty if nothing.
func (m *Machine) findExcess(q *quota.Quota, job *apiv1.Job, next *apiv1.Attempt) string {
	own, need := m.s.Held(job.Id), tally.UseOf(next)
	ofOthers := m.s.Sums().Of(q.Key).Less(own)
	if m.s.Level() >= level.SharedNodes && q.Limits.Nodes != nil {
		nodes := m.s.CountNodes(q.Key, job.Id, next)
		ofOthers.Nodes, own.Nodes, need.Nodes = nodes.OfOthers, nodes.Own, nodes.Next
	}
	return q.Excess(ofOthers, own, need)
}

// checkQuotas says which limit a placement would exceed.
func (m *Machine) checkQuotas(p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	if m.s.Level() < level.Accounts {
		return nil
	}
	next := &apiv1.Attempt{Placement: p.Placement, State: attemptPreparing, TimeLimitS: job.Status.TimeLimitS}
	if m.s.Level() >= level.ContinuedRuns {
		next.TimeLimitS = runs.LeewayOf(&m.s.View, job).LeastS(m.reservations.TimeLimitOf(&m.s.View, p, job, nil))
	}
	for _, g := range p.Spares.GetGroups() {
		for _, node := range g.Nodes {
			next.Kept = append(next.Kept, &apiv1.Leftover{Node: node, CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb})
		}
	}
	need, own := tally.UseOf(next), m.s.Held(job.Id)
	// One that only replaces nodes goes on as it was let in.
	last := m.lastAttempt(job)
	anew := m.s.Level() >= level.LimitsPerPartition && (last == nil || !records.IsLive(last) && last.KeepUntil == nil)
	if refusal := admission.Barred(&m.s.View, job, p.Partition); anew && refusal != nil {
		return refusal
	}
	for _, q := range quota.Of(&m.s.View, m.s.Sums().SubjectIn(job, p.Partition)) {
		if why := cmp.Or(q.Beyond(need, 0), q.BeyondNode(need), q.Exhausted(m.s.Sums().Of(q.Key))); anew && why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
		if why := m.findExcess(&q, job, next); why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
	}
	for _, l := range job.Spec.Resources.GetLicenses() {
		mine := tally.Use{}
		if own.Jobs > 0 {
			mine.Units = uint64(l.Count)
		}
		q, _ := quota.Licence(&m.s.View, l.Name)
		if why := q.Excess(m.s.Sums().Of(q.Key).Less(mine), mine, tally.Use{Units: uint64(l.Count)}); why != "" {
			return txn.Refuse("QUOTA_REACHED", txn.JobSubject(job.Id), "%s", why)
		}
	}
	return nil
}
