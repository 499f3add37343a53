package launch

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/progress"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
)

// rollbackStepGap is how many step ids an attempt skips after a rollback: its nodes know steps that the state has lost.
const rollbackStepGap = 10_000

// CreateStep creates a step within the job's current attempt.
func (m *Manager) CreateStep(c *logv1.CreateStep) *logv1.Result {
	job, refusal := access.OwnedJob(m.Tx, c.JobId)
	if refusal == nil {
		refusal = admission.CheckStep(m.View(), c.Spec, m.Caller())
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	a := m.State.Attempt(job.Id, job.Status.Attempt)
	if refusal := checkStepTime(c, job, a); refusal != nil {
		return txn.Refused(refusal)
	}
	last := m.State.LastStep(job.Id, a.Number)
	id := uint32(0)
	if last != nil {
		id = last.Id + 1
	}
	id = m.skipLostSteps(id, a, last)
	if id >= records.MaxSteps {
		return txn.Refused(txn.Refuse("STEPS_TOO_MANY", txn.JobSubject(job.Id), "job %d has had %d steps; no more are possible", job.Id, records.MaxSteps))
	}
	layout, refusal := m.layStep(c.Spec, a)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := blobs.Store(m.Tx, c.Blobs); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := blobs.CheckReference(m.Tx, c.Spec.EnvironmentBlob, "environment", blobs.MaxEnvironmentBytes); refusal != nil {
		return txn.Refused(refusal)
	}
	step := &apiv1.Step{
		JobId: job.Id, Id: id, Attempt: a.Number, Revision: m.Revision, Spec: c.Spec, State: apiv1.StepState_STEP_STATE_PREPARING,
		Placement: layout.Placement, Unreported: shape.Nodes(layout.Placement), CreateTime: m.Now(), NumTasks: layout.Tasks,
		PartRanks: layout.PartRanks, Trace: c.Trace,
	}
	if refusal := admission.CheckPrograms(step.Spec.TaskOptions, uint64(step.NumTasks)); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := m.limitToComponents(job, a, step); refusal != nil {
		return txn.Refused(refusal)
	}
	step.Containers = containers.OfStep(job, a, step)
	if refusal := containers.CheckStep(m.View(), step); refusal != nil {
		return txn.Refused(refusal)
	}
	var names []string
	for _, n := range step.Unreported {
		names = append(names, m.State.Node(n).Spec.Name)
	}
	step.NodeList = notation.Fold(names)
	if m.State.Level() >= level.TrainingSteps && trainings.GiveOwnCheckpoint(m.View(), a, step) {
		m.Notices.Warn(a, apiv1.AttemptWarning_KIND_SEVERAL_TRAININGS, progress.SeveralTrainingsMessage)
	}
	blobs.Hold(m.Tx, c.Spec.EnvironmentBlob)
	if jobroles.IsReplica(step.Spec) {
		m.Services.NoteStep(step)
	}
	m.State.PutStep(step)
	m.TouchPlacement(layout.Placement)
	if !records.IsServiceStep(m.View(), step) {
		m.Failures.EndDrillBeforeStep(m.State.Attempt(a.JobId, a.Number), step)
	}
	return &logv1.Result{StepId: id, Attempt: a.Number}
}

// checkStepTime checks that the job can take a step now, and that the caller belongs to what runs.
func checkStepTime(c *logv1.CreateStep, job *apiv1.Job, a *apiv1.Attempt) *apiv1.ErrorDetail {
	switch {
	case state.Ended(job.Status.State):
		return txn.Refuse("JOB_ENDED", txn.JobSubject(job.Id), "job %d has ended already", job.Id)
	case a == nil || a.State != records.AttemptRunning:
		return txn.Refuse("JOB_NOT_RUNNING", txn.JobSubject(job.Id), "job %d does not run; steps can be created while it runs", job.Id)
	case c.Attempt != 0 && c.Attempt != a.Number:
		return txn.Refuse("ATTEMPT_STALE", txn.JobSubject(job.Id),
			"this process belongs to attempt %d of job %d, which has ended; attempt %d runs now", c.Attempt, job.Id, a.Number)
	case suspension.Holds(a.Suspension):
		return txn.Refuse("STEP_BUSY", txn.JobSubject(job.Id), "job %d is suspended; steps can be created after it is resumed", job.Id)
	default:
		return nil
	}
}

// StartStep starts a prepared step everywhere.
func (m *Manager) StartStep(c *logv1.StartStep) *logv1.Result {
	step, refusal := m.LiveStep(c.JobId, c.StepId, c.Fence)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	subject := records.StepSubject(c.JobId, c.StepId)
	switch {
	case step.State != apiv1.StepState_STEP_STATE_PREPARING || step.Ending:
		return txn.Refused(txn.Refuse("STEP_NOT_PREPARING", subject, "%s is not preparing any more", subject))
	case m.State.Attempt(c.JobId, step.Attempt).State != records.AttemptRunning:
		return txn.Refused(txn.Refuse("JOB_NOT_RUNNING", subject, "job %d does not run; its first step starts with it", c.JobId))
	}
	if attempts.AwaitsFormerHolder(m.State.Attempt(c.JobId, step.Attempt), step) {
		return txn.Refused(txn.Refuse("NODE_UNACCOUNTED", subject, "a node that was replaced for %s has not confirmed its cleanup", subject))
	}
	prepared := UnpackPrepared(step.Placement, c.Prepared, c.Packed)
	if refusal := m.CheckPrepared(subject, step.Placement, prepared); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := containers.CheckStep(m.View(), step); refusal != nil { // An agent was replaced since the step was created.
		m.Attempts.OrderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, refusal.Sentence)
		return &logv1.Result{StepId: step.Id, Attempt: step.Attempt}
	}
	m.runStep(step, prepared)
	if m.State.Level() >= level.Launch {
		m.Blame.ClearLaunchFailures(step.Unreported)
	}
	m.TouchPlacement(step.Placement)
	return &logv1.Result{StepId: step.Id, Attempt: step.Attempt}
}

func (m *Manager) runStep(step *apiv1.Step, prepared []*apiv1.PreparedNode) {
	next := state.CopyStep(step)
	next.State, next.StartTime, next.Prepared, next.Revision = apiv1.StepState_STEP_STATE_RUNNING, m.Now(), prepared, m.Revision
	next.ProgressMessage = ""
	if jobroles.IsReplica(step.Spec) {
		m.noteReplicaStart(m.State.Attempt(step.JobId, step.Attempt), next)
	} else if records.IsGroupStep(step) {
		m.noteGroupStart(m.State.Attempt(step.JobId, step.Attempt), next)
	}
	m.State.PutStep(next)
	m.Devices.FollowSuspension(next)
}

// EndStep ends a step for a reason that the leader found.
func (m *Manager) EndStep(c *logv1.EndStep) *logv1.Result {
	step, refusal := m.LiveStep(c.JobId, c.StepId, c.Fence)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if !state.StepEnded(c.State) {
		return txn.Refused(txn.Refuse("STATE_INVALID", records.StepSubject(c.JobId, c.StepId), "%s is not a state in which a step ends", c.State))
	}
	final := c.State
	if c.NotPrepared && records.IsGroupStep(step) {
		final = records.StepNodeFail
	}
	m.Attempts.OrderStepEnd(step, final, c.Sentence)
	if c.NotPrepared && step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending {
		// No node is charged: the job itself may be why it is late, for example with an output file that blocks.
		fault := &apiv1.InfrastructureFault{Kind: records.FaultNotPrepared, Message: c.Sentence, StepId: new(step.Id)}
		m.Attempts.RestartAfterFault(m.Attempts.RecordInfrastructureFault(m.State.Attempt(c.JobId, step.Attempt), fault), fault)
	}
	return &logv1.Result{StepId: step.Id, Attempt: step.Attempt}
}

// limitToComponents lowers the time limit of a new step to what is left to the components on which it runs.
func (m *Manager) limitToComponents(job *apiv1.Job, a *apiv1.Attempt, step *apiv1.Step) *apiv1.ErrorDetail {
	components := job.Spec.Resources.GetComponents()
	for _, g := range a.Placement.Groups {
		if int(g.Component) >= len(components) {
			continue
		}
		limitS := components[g.Component].ComponentTimeLimitS
		isOfStep := func(node uint32) bool { return slices.Contains(step.Unreported, node) }
		if limitS == 0 || limitS >= a.TimeLimitS || !slices.ContainsFunc(g.Nodes, isOfStep) {
			continue
		}
		ranS := uint32(suspension.Ran(a, m.State.StateTime()) / time.Second)
		if ranS >= limitS {
			return txn.Refuse("TIME_LIMIT_INVALID", txn.JobSubject(job.Id), "component %d of job %d has reached its time limit of %s", g.Component, job.Id, txn.FormatDuration(limitS))
		}
		step.Spec.TimeLimitS = min(cmp.Or(step.Spec.TimeLimitS, state.Unlimited), limitS-ranS)
	}
	return nil
}

// skipLostSteps returns the id for a new step of an attempt, given the next one in order and the attempt's last step, if any.
func (m *Manager) skipLostSteps(id uint32, a *apiv1.Attempt, last *apiv1.Step) uint32 {
	rollback := m.State.Rollback()
	if rollback == nil || a.Fence.Incarnation == m.State.Incarnation() || id >= records.MaxSteps {
		return id
	}
	if last != nil && !records.Later(rollback.Time, last.CreateTime) {
		return id // skipped already
	}
	return id + min(rollbackStepGap, (records.MaxSteps-id)/2)
}

// ShowStepProgress stores how far the images of preparing steps are. For the first step that is also why the job is CONFIGURING.
func (m *Manager) ShowStepProgress(reports []*logv1.StepProgress) {
	for _, report := range reports {
		step, refusal := m.LiveStep(report.JobId, report.StepId, report.Fence)
		if refusal != nil || step.State != apiv1.StepState_STEP_STATE_PREPARING || step.Ending {
			continue
		}
		next := state.CopyStep(step)
		next.ProgressMessage, next.Revision = report.Message, m.Revision
		m.State.PutStep(next)
		if m.State.Attempt(step.JobId, step.Attempt).State == records.AttemptPreparing {
			m.ChangeJob(m.State.Job(step.JobId), func(s *apiv1.JobStatus) { s.Sentence = report.Message })
		}
	}
}
