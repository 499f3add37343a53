package launch

import (
	"path"
	"slices"

	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/gang"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/restarts"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/dependency"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Place gives a pending job an attempt, or a preparing attempt another placement. It is refused as a whole if one part of what
// the planner knew is stale.
func (m *Manager) Place(p *logv1.Place) *logv1.Result {
	job := m.State.Job(p.JobId)
	if job == nil {
		return txn.Refused(txn.Refuse("JOB_UNKNOWN", txn.JobSubject(p.JobId), "job %d does not exist", p.JobId))
	}
	if refusal := checkRestoreSettled(m.View(), job.Id); refusal != nil {
		return txn.Refused(refusal)
	}
	p.Placement = UnpackPlacement(p.Placement, p.GroupOfNode) // checkPlacement refuses nil.
	current := m.State.Attempt(job.Id, job.Status.Attempt)
	replacing := current != nil && p.Attempt == current.Number && current.State == records.AttemptPreparing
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
		refusal = gang.Check(m.View(), p, job)
	}
	if refusal == nil {
		refusal = gang.CheckNetwork(m.View(), p, job)
	}
	if refusal == nil {
		refusal = m.checkQuotas(p, job)
	}
	if refusal == nil {
		refusal = gang.CheckIMEXChannel(m.View(), p)
	}
	if refusal == nil {
		refusal = containers.CheckPlacement(m.View(), p, job)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if replacing {
		for _, node := range p.Unprepared {
			m.Attempts.MarkUnprepared(m.State.Attempt(job.Id, p.Attempt), node, p.Sentence)
		}
		m.leaveNodes(m.State.Attempt(job.Id, p.Attempt), p.Placement)
		current = m.State.Attempt(job.Id, p.Attempt)
		m.Devices.DropKept(current, devices.AllKept) // The new placement has what is still wanted of it.
		current = m.State.Attempt(job.Id, p.Attempt)
	} else {
		m.Devices.StopKeeping(current)
		current = nil
	}
	if p.ArrayIndex != nil && !replacing {
		return m.placeElement(p, job)
	}
	m.TakeNodes(p, job, current)
	return &logv1.Result{Attempt: p.Attempt}
}

// beginsEarly reports whether a job may be placed though nodes have yet to account for its last attempt: it begins again in place, and has nodes
// for as long as it keeps them.
func beginsEarly(job *apiv1.Job, last *apiv1.Attempt) bool {
	isDecided := !diagnosis.IsOpen(last.GetDiagnosis()) && !restarts.IsPending(last)
	return job.Status.Completing && last.GetKeepUntil() != nil && last.FinalState == records.JobPending && isDecided
}

// checkPlacing checks the job's side.
func (m *Manager) checkPlacing(p *logv1.Place, job *apiv1.Job, current *apiv1.Attempt, replacing bool) *apiv1.ErrorDetail {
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
	case job.Status.State != records.JobPending && !early:
		return txn.Refuse("JOB_NOT_PENDING", subject, "job %d is no longer pending", job.Id)
	case job.Status.Held != 0:
		return txn.Refuse("JOB_HELD", subject, "job %d is held", job.Id)
	case p.Attempt != job.Status.Attempt+1 || p.PlacementNumber != 1:
		return txn.Refuse("ATTEMPT_STALE", subject, "job %d has had %d attempts; attempt %d, placement %d cannot follow",
			job.Id, job.Status.Attempt, p.Attempt, p.PlacementNumber)
	case current != nil && current.State != records.AttemptEnded && !early:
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
		if _, index := records.HeldOn(a, node); index < 0 || slices.Contains(to, node) {
			return txn.Refuse("PLACEMENT_INVALID", txn.JobSubject(p.JobId), "node %d is said not to have prepared, but does not leave the attempt", node)
		}
	}
	return nil
}

func (m *Manager) checkPartitionOf(p *logv1.Place) *apiv1.ErrorDetail {
	partition := m.State.Partition(p.Partition)
	switch {
	case partition == nil:
		return records.RefuseUnknownPartition(m.View(), p.Partition)
	case partition.Down:
		return txn.Refuse("PARTITION_DOWN", "partition "+p.Partition, "partition %s is down", p.Partition)
	default:
		return nil
	}
}

// leaveNodes gives up the nodes that a new placement of a preparing attempt does not have. They keep their devices until they
// have accounted for the attempt; those that stay give theirs back for a moment, to take what the new placement says.
func (m *Manager) leaveNodes(a *apiv1.Attempt, to *apiv1.Placement) {
	stays := records.SetOf(records.NodesOf(to))
	next := state.CopyAttempt(a)
	next.Revision = m.Revision
	next.Leftovers = slices.Clone(a.Leftovers)
	i := 0
	for _, g := range a.Placement.Groups {
		for _, n := range g.Nodes {
			if stays[n] {
				m.Devices.FreeDevices(a, n)
			} else {
				next.Leftovers = append(next.Leftovers, &apiv1.Leftover{
					Node: n, Placement: a.Fence.Placement, Epoch: a.Placement.Epochs[i],
					CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Gres: g.Gres,
				})
				m.State.Touch(n)
			}
			i++
		}
	}
	m.State.PutAttempt(next)
}

// TakeNodes stores a checked placement. old is the attempt when it replaces one, else nil.
func (m *Manager) TakeNodes(p *logv1.Place, job *apiv1.Job, old *apiv1.Attempt) {
	a := &apiv1.Attempt{
		JobId: job.Id, Number: p.Attempt, Revision: m.Revision, State: records.AttemptPreparing, Placement: p.Placement,
		Fence:     &apiv1.Fence{Incarnation: m.State.Incarnation(), Attempt: p.Attempt, Placement: p.PlacementNumber},
		PlaceTime: m.Now(), TimeLimitS: m.Reservations.TimeLimitOf(m.View(), p, job, old), Reservation: p.Reservation,
	}
	a.FenceDelayMs = chooseFenceDelayMs(m.View(), job.Spec)
	if old != nil {
		a.PlaceTime, a.Leftovers, a.Signals, a.Unprepared, a.Notice = old.PlaceTime, old.Leftovers, old.Signals, old.Unprepared, old.Notice
		a.FenceDelayMs = old.FenceDelayMs // The nodes that stay have prepared with it.
		a.TurnUsedS = old.TurnUsedS
	} else {
		a.TurnUsedS = runs.TurnUsedS(m.View(), job)
	}
	a.ImexChannel, _ = gang.ChooseIMEXChannel(m.View(), job.Id, p) // gang.CheckIMEXChannel has found one, if one is needed.
	a.Kept = m.takeSpares(p, state.PackAttempt(job.Id, p.Attempt))
	for _, g := range p.Placement.Groups {
		for _, n := range g.Nodes {
			a.Unaccounted = append(a.Unaccounted, n)
			m.Devices.TakeDevices(n, state.PackAttempt(job.Id, p.Attempt), g)
			m.State.Touch(n)
		}
	}
	for _, l := range a.Leftovers {
		a.Unaccounted = append(a.Unaccounted, l.Node)
	}
	limit, mayBeCapped := runs.FirstLimit(m.View(), m.Reservations.Book(m.View()), inPartition(job, p.Partition), a)
	if mayBeCapped {
		a.TimeLimitS = limit.Seconds
	}
	m.State.PutAttempt(a)
	m.ChangeJob(job, func(s *apiv1.JobStatus) {
		if mayBeCapped {
			limit.Show(s)
		}
		s.PartitionContainer = containers.DefaultOfPartition(m.View(), job, p.Partition)
		if s.Completing { // It begins before its last attempt is concluded.
			m.Attempts.CountRestart(s, m.State.Attempt(job.Id, s.Attempt))
		}
		s.State, s.Attempt, s.Partition, s.Completing = records.JobConfiguring, p.Attempt, p.Partition, false
		s.Reason, s.Sentence, s.NotBefore, s.EndTime = apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, "", nil, nil
		s.ExitCode, s.ExitSignal, s.DerivedExitCode, s.DerivedExitSignal = 0, 0, 0, 0
		s.Suspension = nil
		m.Attempts.ShowPlacement(s, p.Placement)
		for _, d := range job.Spec.Dependencies {
			if d.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_CORRESPONDING { // It was not clear before which element this is.
				outputs.GiveInputs(m.Tx, s, outputs.FindProducers(m.View(), job, dependency.Of(d)))
			}
		}
	})
	m.putFirstStep(m.State.Job(job.Id), a)
	m.Devices.SuspendFor(job.Id, p.Suspends)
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
func (m *Manager) takeSpares(p *logv1.Place, owner uint64) []*apiv1.Leftover {
	var spares []*apiv1.Leftover
	for _, g := range p.Spares.GetGroups() {
		for _, n := range g.Nodes {
			m.Devices.TakeDevices(n, owner, g)
			spares = append(spares, &apiv1.Leftover{
				Node: n, Placement: p.PlacementNumber, Epoch: p.Spares.Epochs[len(spares)], CpuMask: g.CpuMask, GpuMask: g.GpuMask,
				MemoryMb: g.MemoryMb, Gres: g.Gres,
			})
		}
	}
	return spares
}

// putFirstStep creates the batch step on the first node, or step 0 over all nodes; a new placement lays it out anew.
func (m *Manager) putFirstStep(job *apiv1.Job, a *apiv1.Attempt) {
	id, has := records.FirstStepID(job.Spec.Kind)
	if !has {
		return
	}
	spec := job.Spec
	step := &apiv1.Step{
		JobId: job.Id, Id: id, Attempt: a.Number, Revision: m.Revision, State: apiv1.StepState_STEP_STATE_PREPARING,
		Placement: a.Placement, CreateTime: m.Now(), NodeList: job.Status.NodeList, NumTasks: job.Status.NumTasks,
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
		step.NodeList = m.State.Node(g.Nodes[0]).Spec.Name
		step.Placement = &apiv1.Placement{Epochs: a.Placement.Epochs[:1], Groups: []*apiv1.NodeGroup{
			{Nodes: g.Nodes[:1], CpuMask: g.CpuMask, GpuMask: g.GpuMask, MemoryMb: g.MemoryMb, Tasks: 1, Gres: g.Gres},
		}}
	default:
		step.Spec.Name = path.Base(spec.Args[0])
	}
	step.Unreported = records.NodesOf(step.Placement)
	step.Containers = containers.OfFirstStep(job)
	if m.State.Step(job.Id, a.Number, id) == nil {
		blobs.Hold(m.Tx, step.Spec.EnvironmentBlob)
	}
	m.State.PutStep(step)
}

// checkRestoreSettled refuses a placement while nodes may run work that the state does not know.
func checkRestoreSettled(v *state.View, job uint32) *apiv1.ErrorDetail {
	if records.OpenRestore(v) == nil {
		return nil
	}
	return txn.Refuse("RESTORE_OPEN", txn.JobSubject(job), "job %d cannot start before every node has reported after the restore or is fenced", job)
}

// placeElement places one element of a record that stands for several.
func (m *Manager) placeElement(p *logv1.Place, job *apiv1.Job) *logv1.Result {
	refusal := m.Depend.OnElements(job, indexes.Of(p.GetArrayIndex()), func(one *apiv1.Job) *apiv1.ErrorDetail {
		m.TakeNodes(p, one, nil)
		return nil
	})
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if rest := m.State.Job(job.Id); rest.Status.State == records.JobPending && rest.Status.PreemptedGpuS > 0 { // The element takes with it what was ended for it.
		m.ChangeJob(rest, func(s *apiv1.JobStatus) { s.PreemptedGpuS = 0 })
	}
	return &logv1.Result{Attempt: p.Attempt}
}

// checkElement checks what a placement says of arrays, and what the job must wait for besides nodes.
func (m *Manager) checkElement(p *logv1.Place, job *apiv1.Job) *apiv1.ErrorDetail {
	subject := txn.JobSubject(job.Id)
	elements := state.Elements(job)
	switch {
	case p.ArrayIndex == nil && elements.Count() > 1:
		return txn.Refuse("PLACEMENT_INVALID", subject, "job %d stands for %d elements of an array; the placement names none", job.Id, elements.Count())
	case p.ArrayIndex != nil && !elements.Contains(*p.ArrayIndex):
		return txn.Refuse("ELEMENT_STALE", subject, "job %d does not stand for element %d of the array any more", job.Id, *p.ArrayIndex)
	case job.Status.Dependency != "":
		return txn.Refuse("JOB_DEPENDS", subject, "job %d waits for %s", job.Id, job.Status.Dependency)
	}
	if by, has := state.StartBy(job); has && m.Now().Seconds > by {
		return txn.Refuse("DEADLINE_MISSED", subject, "job %d can't end before its deadline any more", job.Id)
	}
	array, most := job.Status.ArrayJobId, job.Spec.ArrayThrottle
	if placed := m.State.ArrayUse(array).Placed; array != 0 && most != 0 && job.Status.State == records.JobPending && placed >= most {
		return txn.Refuse("ARRAY_LIMIT", subject, "%d elements of array %d have nodes; %d may at a time", placed, array, most)
	}
	return nil
}
