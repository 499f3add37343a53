package restore

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Adoption enters work into a restored state that was started in the lost part of the history. What it stores comes from nodes,
// so its form is checked like a submission's. Limits and reservations are not checked: the work runs already.

// maxLostAttempts bounds the attempts of one job between the restored state and the one that runs. Each becomes a record.
const maxLostAttempts = 1000

func refuseAdoption(job uint32, why string, args ...any) *apiv1.ErrorDetail {
	return txn.Refuse("NOT_ADOPTED", txn.JobSubject(job), "job %d cannot be adopted: %s", job, fmt.Sprintf(why, args...))
}

// adoptAttempt enters a running attempt and its steps. It changes nothing if it refuses.
func (m *Manager) adoptAttempt(restore *logv1.Restore, c *logv1.AdoptAttempt) *apiv1.ErrorDetail {
	id := c.GetJob().GetId()
	if c.GetFence().GetAttempt() == 0 || c.Fence.Placement == 0 || c.Fence.Incarnation >= restore.Incarnation {
		return refuseAdoption(id, "its attempt is not from before the restore")
	}
	if known := m.AttemptOf(id, c.Fence); known.GetStartTime() != nil {
		if known.State != records.AttemptRunning {
			return refuseAdoption(id, "attempt %d has ended", known.Number)
		}
		m.adoptSteps(known, c.Steps)
		if IsLostExtension(restore, known, c.TimeLimitS) {
			m.Updates.StoreAttemptTimeLimit(known, c.TimeLimitS)
			if job := m.State.Job(id); job.Status.Cap == nil { // Otherwise the cap has moved, and the leader's review shows that.
				m.Updates.StoreJobTimeLimit(job, c.TimeLimitS)
			}
		}
		return nil
	}
	c.Placement = launch.UnpackPlacement(c.Placement, c.GroupOfNode)
	if c.OmitsPrepared {
		c.Prepared = launch.UnpackPrepared(c.Placement, nil, &logv1.PackedPorts{Nodes: uint32(len(records.NodesOf(c.Placement)))})
	}
	record, refusal := m.findRecordToAdopt(restore, c)
	if refusal != nil {
		return refusal
	}
	spec := c.Job.Spec
	if record != nil {
		spec = record.Spec
	}
	if refusal := m.checkAdoptedPlacement(c, spec); refusal != nil {
		return refusal
	}
	if record == nil {
		record = m.enterLostJob(c)
	} else if record.Status.ArrayJobId != 0 {
		record = m.isolateElement(record, c.Job)
	}
	m.adoptSteps(m.enterRunningAttempt(record, c), c.Steps)
	return nil
}

// IsLostExtension reports whether a time limit that a node enforces was granted after the restored state. Going back to the old limit
// could end the job before an operator can extend it again.
func IsLostExtension(restore *logv1.Restore, known *apiv1.Attempt, limitS uint32) bool {
	return restore.GetSettleTime() == nil && known.TimeLimitS != 0 && limitS > known.TimeLimitS
}

// findRecordToAdopt returns the record that stands for the job, which for an array element may have another id; nil if the job
// was submitted after the restored state.
func (m *Manager) findRecordToAdopt(restore *logv1.Restore, c *logv1.AdoptAttempt) (*apiv1.Job, *apiv1.ErrorDetail) {
	reported := c.Job
	if refusal := checkReportedJob(reported); refusal != nil {
		return nil, refusal
	}
	id, array := reported.Id, reported.Status.ArrayJobId
	record := m.State.Job(id)
	if array != 0 {
		element := m.State.Element(array, state.Elements(reported).First())
		if record != nil && record != element {
			return nil, refuseAdoption(id, "its id belongs to another job")
		}
		record = element
	}
	isNewID := id > restore.LastJobId && id < m.State.NextJobID()
	if record.GetId() != id && !isNewID {
		return nil, refuseAdoption(id, "the restored state has removed it, or its id was never given out")
	}
	if c.Fence.Attempt > record.GetStatus().GetAttempt()+maxLostAttempts {
		return nil, refuseAdoption(id, "more than %d of its attempts are missing", maxLostAttempts)
	}
	if record == nil {
		return nil, nil
	}
	return record, m.checkRecordMayRun(restore, record, c)
}

func checkReportedJob(job *apiv1.Job) *apiv1.ErrorDetail {
	spec, status := job.GetSpec(), job.GetStatus()
	if spec == nil || job.Owner == nil || status.GetSubmitTime().CheckValid() != nil {
		return refuseAdoption(job.GetId(), "its description is incomplete")
	}
	lacksCommand := spec.Kind == apiv1.JobKind_JOB_KIND_RUN && len(spec.Args) == 0
	if lacksCommand || spec.Kind == apiv1.JobKind_JOB_KIND_UNSPECIFIED {
		return refuseAdoption(job.Id, "its description names nothing to run")
	}
	if status.ArrayJobId == 0 && spec.Array == "" && status.ArrayIndexes == "" {
		return admission.CheckRequest(spec.Resources)
	}
	all, allErr := indexes.Read(spec.Array)
	own, ownErr := indexes.Read(status.ArrayIndexes)
	if status.ArrayJobId == 0 || allErr != nil || ownErr != nil || own.Count() != 1 || !all.Contains(own.First()) {
		return refuseAdoption(job.Id, "it is not one element of its array")
	}
	return admission.CheckRequest(spec.Resources)
}

// checkRecordMayRun checks that a record is the reported job's, and that nothing of its earlier attempts is left.
func (m *Manager) checkRecordMayRun(restore *logv1.Restore, record *apiv1.Job, c *logv1.AdoptAttempt) *apiv1.ErrorDetail {
	id, status := c.Job.Id, record.Status
	last := m.LastAttempt(record)
	switch {
	case record.Owner.Uid != c.Job.Owner.Uid || !proto.Equal(status.SubmitTime, c.Job.Status.SubmitTime):
		return refuseAdoption(id, "its id belongs to another job")
	case status.State == records.JobCancelled && records.Later(status.EndTime, restore.Time):
		return refuseAdoption(id, "it was cancelled after the restore")
	case status.State != records.JobPending && !state.Ended(status.State):
		return refuseAdoption(id, "cleanup of attempt %d is not confirmed on every node", status.Attempt)
	case c.Fence.Attempt < status.Attempt, c.Fence.Attempt == status.Attempt && last.StartTime != nil:
		return refuseAdoption(id, "the state has a later attempt than %d", c.Fence.Attempt)
	case record.Id != id && (status.Attempt > 0 || state.Ended(status.State)):
		return refuseAdoption(id, "its array element has run as job %d", record.Id)
	case record.Id != id && record.Id == status.ArrayJobId && state.Elements(record).Count() == 1:
		return refuseAdoption(id, "its array element is job %d", record.Id)
	}
	return nil
}

// checkAdoptedPlacement checks that the nodes are up and that the devices exist and are free.
func (m *Manager) checkAdoptedPlacement(c *logv1.AdoptAttempt, spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	id := c.Job.Id
	if len(c.Placement.GetGroups()) == 0 || c.StartTime.CheckValid() != nil || shape.Tasks(c.Placement) > shape.MaxTasks {
		return refuseAdoption(id, "its placement is incomplete")
	}
	for _, lender := range c.Suspends {
		attempt := m.State.Attempt(lender, m.State.Job(lender).GetStatus().GetAttempt())
		if attempt.GetState() != records.AttemptRunning {
			return refuseAdoption(id, "it uses CPUs of job %d, which is not known to run", lender)
		}
	}
	components := shape.Components(spec.Resources)
	seen := map[uint32]bool{}
	for _, g := range c.Placement.Groups {
		if len(g.Nodes) == 0 || g.Tasks == 0 || shape.Count(g.CpuMask) == 0 || int(g.Component) >= len(components) {
			return refuseAdoption(id, "its placement is incomplete")
		}
		for _, number := range g.Nodes {
			n := m.State.Node(number)
			if n.GetState() != records.NodeUp || seen[number] {
				return refuseAdoption(id, "node %d is not up, or is named twice", number)
			}
			seen[number] = true
			if shape.Beyond(g.CpuMask, n.Spec.Cpus) || shape.Beyond(g.GpuMask, uint32(len(n.Spec.Gpus))) {
				return refuseAdoption(id, "it uses devices that node %s does not have", n.Spec.Name)
			}
			if refusal := m.Launch.CheckFree(n, g, components, c.Suspends); refusal != nil {
				return refusal
			}
		}
	}
	return m.Launch.CheckPrepared(txn.JobSubject(id), c.Placement, c.Prepared)
}

// enterLostJob stores a job that was submitted after the restored state. It can be requeued only if its script and environment
// are there, and if its first node's host could have submitted it.
func (m *Manager) enterLostJob(c *logv1.AdoptAttempt) *apiv1.Job {
	reported := c.Job.Status
	// A node's report cannot grant what only operators set, and these fields must not cost the job its right to be requeued.
	c.Job.Spec.AdminComment, c.Job.Spec.SiteFactor = "", 0
	job := &apiv1.Job{Id: c.Job.Id, Revision: m.Revision, Spec: c.Job.Spec, Owner: c.Job.Owner, Status: &apiv1.JobStatus{
		State: records.JobPending, SubmitTime: reported.SubmitTime, EligibleTime: reported.SubmitTime, Partition: reported.Partition,
		Priority: records.PriorityOf(c.Job.Spec), TimeLimitS: c.TimeLimitS, ArrayJobId: reported.ArrayJobId, ArrayIndexes: reported.ArrayIndexes,
		Images: reported.Images, PartitionContainer: reported.PartitionContainer,
	}}
	spec := job.Spec // decoded from the entry a moment ago, and shared with nothing
	for _, data := range c.Blobs {
		if sha := blobs.HashContents(data); (sha == spec.ScriptBlob || sha == spec.EnvironmentBlob) && len(data) <= blobs.MaxBlobBytes {
			blobs.CompleteBlob(m.Tx, sha, data)
		}
	}
	script, environment := storedBlob(m.View(), spec.ScriptBlob), storedBlob(m.View(), spec.EnvironmentBlob)
	isComplete := script == spec.ScriptBlob && environment == spec.EnvironmentBlob
	if !isComplete {
		m.forbidRequeue(spec, job.Status, warnScriptLost)
	} else if !m.couldSubmit(job, m.State.Node(c.Placement.Groups[0].Nodes[0])) {
		m.forbidRequeue(spec, job.Status, warnUnverified)
	}
	if elements, err := indexes.Read(spec.Array); err == nil && elements.Count() > 1 {
		m.warnAfterRestore(job.Status, warnElementsLost)
	}
	if spec.Evaluation != nil { // Nodes do not have its script.
		spec.Evaluation = nil
		m.warnAfterRestore(job.Status, warnEvaluationLost)
	}
	spec.ScriptBlob, spec.EnvironmentBlob = script, environment
	blobs.Hold(m.Tx, script, environment)
	m.State.PutJob(job)
	return job
}

// couldSubmit reports whether the job would be accepted from its owner on a node's host.
func (m *Manager) couldSubmit(job *apiv1.Job, n *apiv1.Node) bool {
	owner := records.OwnerOf(job)
	isPrivileged := access.IsOperator(m.View(), owner)
	owner.VouchedBy = n.Spec.Name
	if isPrivileged && !access.IsOperator(m.View(), owner) {
		return false
	}
	spec := state.CopyJobSpec(job.Spec)
	spec.Dependencies = nil // they were met, possibly by jobs that are lost
	refusal, _ := admission.ValidateSpec(m.View(), spec, owner)
	return refusal == nil
}

// storedBlob returns a hash if the state has that blob, and "" otherwise.
func storedBlob(v *state.View, sha string) string {
	if v.Blob(sha) == nil {
		return ""
	}
	return sha
}

// isolateElement gives one array element a record of its own, with the id under which it runs.
func (m *Manager) isolateElement(record, reported *apiv1.Job) *apiv1.Job {
	own, others := state.Elements(record).Split(state.Elements(reported))
	withElements := func(id uint32, elements indexes.Set) *apiv1.Job {
		part := state.CopyJob(record)
		part.Status = state.CopyJobStatus(record.Status)
		part.Id, part.Revision, part.Status.ArrayIndexes = id, m.Revision, elements.String()
		return part
	}
	switch {
	case record.Id == reported.Id && others.Empty():
	case record.Id == reported.Id:
		m.State.PutJob(withElements(m.State.NextJobID(), others))
		m.Depend.TakeElementsOut(record.Id, own)
	case others.Empty():
		m.State.RemoveJob(record.Id)
		m.State.PutJob(withElements(reported.Id, own))
	default:
		m.State.PutJob(withElements(reported.Id, own))
		m.Depend.TakeElementsOut(record.Id, others)
	}
	return m.State.Job(reported.Id)
}

// enterRunningAttempt stores a checked attempt as running, after a record for each attempt that is lost.
func (m *Manager) enterRunningAttempt(job *apiv1.Job, c *logv1.AdoptAttempt) *apiv1.Attempt {
	start := m.notInFuture(c.StartTime)
	placement := m.withEpochs(c.Placement)
	m.Devices.StopKeeping(m.LastAttempt(job))
	for number := job.Status.Attempt + 1; number < c.Fence.Attempt; number++ {
		m.State.PutAttempt(&apiv1.Attempt{
			JobId: job.Id, Number: number, Revision: m.Revision, State: records.AttemptEnded, Placement: placement,
			Fence:     &apiv1.Fence{Incarnation: c.Fence.Incarnation, Attempt: number, Placement: 1},
			PlaceTime: start, StartTime: start, EndTime: start, Failure: records.ClassRequeued, FinalState: records.JobPending,
			EndSentence: "its record was lost in a restore",
		})
	}
	hadEnded := state.Ended(job.Status.State)
	job = m.ChangeJob(job, func(s *apiv1.JobStatus) {
		s.State, s.Held, s.Dependency, s.CancelledBy, s.Ahead = records.JobPending, 0, "", 0, false
		s.Restarts, s.TimeLimitS, s.TimeUsedS = max(s.Restarts, c.Job.Status.Restarts), c.TimeLimitS, 0
		s.Cap = c.Job.Status.Cap
	})
	if hadEnded {
		m.Depend.Reopen(job)
	}
	place := &logv1.Place{
		JobId: job.Id, Attempt: c.Fence.Attempt, PlacementNumber: c.Fence.Placement, Placement: placement, Partition: c.Job.Status.Partition,
		Suspends: c.Suspends,
	}
	m.Launch.TakeNodes(place, job, nil)
	m.adoptInputs(m.State.Job(job.Id), c)

	a := state.CopyAttempt(m.State.Attempt(job.Id, c.Fence.Attempt))
	a.Fence, a.State, a.Prepared = c.Fence, records.AttemptRunning, c.Prepared
	a.PlaceTime, a.StartTime, a.ImexChannel = start, start, c.ImexChannel
	m.State.PutAttempt(a)
	m.ChangeJob(m.State.Job(job.Id), func(s *apiv1.JobStatus) { s.State, s.StartTime, s.LaunchFailures = records.JobRunning, start, 0 })
	if id, has := records.FirstStepID(job.Spec.Kind); has {
		first := state.CopyStep(m.State.Step(job.Id, a.Number, id))
		first.State, first.CreateTime, first.StartTime = apiv1.StepState_STEP_STATE_RUNNING, start, start
		first.Prepared = launch.StepPrepared(first.Placement, c.Prepared)
		m.State.PutStep(first)
	}
	return a
}

// adoptSteps stores the steps that nodes have started and that the state lacks or is still launching. Malformed ones are skipped.
func (m *Manager) adoptSteps(a *apiv1.Attempt, steps []*apiv1.Step) {
	for _, reported := range steps {
		known := m.State.Step(a.JobId, a.Number, reported.Id)
		if !IsStepAdoptable(known) || !stepFitsAttempt(reported, a) {
			continue
		}
		start := m.notInFuture(reported.CreateTime)
		step := &apiv1.Step{
			JobId: a.JobId, Id: reported.Id, Attempt: a.Number, Revision: m.Revision, Spec: reported.Spec, State: apiv1.StepState_STEP_STATE_RUNNING,
			Placement: m.withEpochs(reported.Placement), Unreported: records.NodesOf(reported.Placement), CreateTime: start, StartTime: start,
			NumTasks: reported.NumTasks, PartRanks: reported.PartRanks, Prepared: launch.StepPrepared(reported.Placement, a.Prepared),
		}
		var names []string
		for _, number := range step.Unreported {
			names = append(names, m.State.Node(number).Spec.Name)
		}
		step.NodeList = notation.Fold(names)
		if known != nil {
			step.Spec = known.Spec
		} else {
			step.Spec.EnvironmentBlob = storedBlob(m.View(), step.Spec.EnvironmentBlob)
			blobs.Hold(m.Tx, step.Spec.EnvironmentBlob)
		}
		m.State.PutStep(step)
		m.TouchPlacement(step.Placement)
	}
}

// IsStepAdoptable reports whether a started step may take the place of the state's record of it, which may be nil.
func IsStepAdoptable(known *apiv1.Step) bool {
	return known == nil || (known.State == apiv1.StepState_STEP_STATE_PREPARING && !known.Ending)
}

// stepFitsAttempt reports whether a reported step is well formed and uses only the attempt's devices.
func stepFitsAttempt(step *apiv1.Step, a *apiv1.Attempt) bool {
	if step.Id >= records.MaxSteps || admission.CheckStepSpec(step.Spec) != nil || step.CreateTime.CheckValid() != nil || len(step.Placement.GetGroups()) == 0 {
		return false
	}
	tasks := shape.Tasks(step.Placement)
	if tasks != uint64(step.NumTasks) || tasks > shape.MaxTasks {
		return false
	}
	for _, g := range step.Placement.Groups {
		for _, number := range g.Nodes {
			h, index := records.HeldOn(a, number)
			if index < 0 || !slices.Contains(a.Unaccounted, number) {
				return false
			}
			if shape.Without(g.CpuMask, h.CPUs) != nil || shape.Without(g.GpuMask, h.GPUs) != nil || shape.GresWithout(g.Gres, h.Gres) != nil {
				return false
			}
		}
	}
	return len(records.NodesOf(step.Placement)) > 0
}

// withEpochs returns a placement with the present epochs of its nodes.
func (m *Manager) withEpochs(p *apiv1.Placement) *apiv1.Placement {
	current := &apiv1.Placement{Groups: p.Groups}
	for _, number := range records.NodesOf(p) {
		current.Epochs = append(current.Epochs, m.State.Node(number).Epoch)
	}
	return current
}

// notInFuture caps a time from a node's clock at the state's.
func (m *Manager) notInFuture(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if records.Later(t, m.Now()) {
		return m.Now()
	}
	return t
}

// adoptInputs gives an adopted job the inputs with which it was started. If one is lost, the job cannot be requeued: it would
// continue with other values.
func (m *Manager) adoptInputs(job *apiv1.Job, c *logv1.AdoptAttempt) {
	reported := c.Job.Status.Inputs
	if len(reported) == 0 && len(job.Status.Inputs) == 0 {
		return
	}
	supplied := map[string][]byte{}
	for _, data := range c.Blobs {
		supplied[blobs.HashContents(data)] = data
	}
	var inputs []*apiv1.JobInput
	for _, input := range reported[:min(len(reported), outputs.MaxInputs)] {
		switch data := supplied[input.Blob]; {
		case m.State.Blob(input.Blob) != nil:
			blobs.Hold(m.Tx, input.Blob)
		case len(data) > 0:
			blobs.KeepGenerated(m.Tx, data)
		default:
			continue
		}
		inputs = append(inputs, input)
	}
	slices.SortStableFunc(inputs, outputs.CompareInputs)
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		outputs.DropInputs(m.Tx, s, func(*apiv1.JobInput) bool { return true })
		s.Inputs = inputs
		if len(inputs) < len(reported) {
			m.forbidRequeue(spec, s, warnInputsLost)
		}
	})
}
