package fsm

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/admission"
	"github.com/muster-hpc/muster/fsm/blobs"
	"github.com/muster-hpc/muster/fsm/containers"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/suspension"
)

// maxSteps bounds the steps of one attempt, as Slurm does.
const maxSteps = 40_000

// createStep creates a step within the job's current attempt.
func (m *Machine) createStep(c *logv1.CreateStep) *logv1.Result {
	job, refusal := access.OwnedJob(m.tx(), c.JobId)
	if refusal == nil {
		refusal = admission.CheckStep(&m.s.View, c.Spec, m.cmd.Principal)
	}
	if refusal != nil {
		return txn.Refused(refusal)
	}
	a := m.s.Attempt(job.Id, job.Status.Attempt)
	if refusal := checkStepTime(c, job, a); refusal != nil {
		return txn.Refused(refusal)
	}
	last := m.s.LastStep(job.Id, a.Number)
	id := uint32(0)
	if last != nil {
		id = last.Id + 1
	}
	id = m.skipLostSteps(id, a, last)
	if id >= maxSteps {
		return txn.Refused(txn.Refuse("STEPS_TOO_MANY", txn.JobSubject(job.Id), "job %d has had %d steps; no more are possible", job.Id, maxSteps))
	}
	layout, refusal := m.layStep(c.Spec, a)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := blobs.Store(m.tx(), c.Blobs); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := blobs.CheckReference(m.tx(), c.Spec.EnvironmentBlob, "environment", blobs.MaxEnvironmentBytes); refusal != nil {
		return txn.Refused(refusal)
	}
	step := &apiv1.Step{
		JobId: job.Id, Id: id, Attempt: a.Number, Revision: m.rev, Spec: c.Spec, State: apiv1.StepState_STEP_STATE_PREPARING,
		Placement: layout.Placement, Unreported: shape.Nodes(layout.Placement), CreateTime: m.now(), NumTasks: layout.Tasks,
		PartRanks: layout.PartRanks, Trace: c.Trace,
	}
	if refusal := admission.CheckPrograms(step.Spec.TaskOptions, uint64(step.NumTasks)); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := m.limitToComponents(job, a, step); refusal != nil {
		return txn.Refused(refusal)
	}
	step.Containers = containers.OfStep(job, a, step)
	if refusal := containers.CheckStep(&m.s.View, step); refusal != nil {
		return txn.Refused(refusal)
	}
	var names []string
	for _, n := range step.Unreported {
		names = append(names, m.s.Node(n).Spec.Name)
	}
	step.NodeList = notation.Fold(names)
	if m.s.Level() >= level.TrainingSteps && trainings.GiveOwnCheckpoint(&m.s.View, a, step) {
		m.warn(a, apiv1.AttemptWarning_KIND_SEVERAL_TRAININGS, severalTrainingsMessage)
	}
	blobs.Hold(m.tx(), c.Spec.EnvironmentBlob)
	m.s.PutStep(step)
	m.touchPlacement(layout.Placement)
	m.endDrillBeforeStep(m.s.Attempt(a.JobId, a.Number), step)
	return &logv1.Result{StepId: id, Attempt: a.Number}
}

// checkStepTime checks that the job can take a step now, and that the caller belongs to what runs.
func checkStepTime(c *logv1.CreateStep, job *apiv1.Job, a *apiv1.Attempt) *apiv1.ErrorDetail {
	switch {
	case state.Ended(job.Status.State):
		return txn.Refuse("JOB_ENDED", txn.JobSubject(job.Id), "job %d has ended already", job.Id)
	case a == nil || a.State != attemptRunning:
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

// startStep starts a prepared step everywhere.
func (m *Machine) startStep(c *logv1.StartStep) *logv1.Result {
	step, refusal := m.liveStep(c.JobId, c.StepId, c.Fence)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	subject := stepSubject(c.JobId, c.StepId)
	switch {
	case step.State != apiv1.StepState_STEP_STATE_PREPARING || step.Ending:
		return txn.Refused(txn.Refuse("STEP_NOT_PREPARING", subject, "%s is not preparing any more", subject))
	case m.s.Attempt(c.JobId, step.Attempt).State != attemptRunning:
		return txn.Refused(txn.Refuse("JOB_NOT_RUNNING", subject, "job %d does not run; its first step starts with it", c.JobId))
	}
	if AwaitsFormerHolder(m.s.Attempt(c.JobId, step.Attempt), step) {
		return txn.Refused(txn.Refuse("NODE_UNACCOUNTED", subject, "a node that was replaced for %s has not confirmed its cleanup", subject))
	}
	if refusal := m.checkPrepared(subject, step.Placement, c.Prepared); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := containers.CheckStep(&m.s.View, step); refusal != nil { // An agent was replaced since the step was created.
		m.orderStepEnd(step, apiv1.StepState_STEP_STATE_FAILED, refusal.Sentence)
		return &logv1.Result{StepId: step.Id, Attempt: step.Attempt}
	}
	m.runStep(step, c.Prepared)
	if m.s.Level() >= level.Launch {
		m.clearLaunchFailures(step.Unreported)
	}
	m.touchPlacement(step.Placement)
	return &logv1.Result{StepId: step.Id, Attempt: step.Attempt}
}

// liveStep returns a step of the attempt that a fence names, if it has not ended.
func (m *Machine) liveStep(job, id uint32, fence *apiv1.Fence) (*apiv1.Step, *apiv1.ErrorDetail) {
	a := m.attemptOf(job, fence)
	if a == nil {
		return nil, staleFence(job, fence)
	}
	step := m.s.Step(job, a.Number, id)
	if step == nil {
		return nil, txn.Refuse("STEP_UNKNOWN", stepSubject(job, id), "attempt %d of job %d has no %s", a.Number, job, stepSubject(job, id))
	}
	if state.StepEnded(step.State) {
		return nil, txn.Refuse("STEP_ENDED", stepSubject(job, id), "%s has ended already", stepSubject(job, id))
	}
	return step, nil
}

func (m *Machine) runStep(step *apiv1.Step, prepared []*apiv1.PreparedNode) {
	next := state.CopyStep(step)
	next.State, next.StartTime, next.Prepared, next.Revision = apiv1.StepState_STEP_STATE_RUNNING, m.now(), prepared, m.rev
	next.ProgressMessage = ""
	if isGroupStep(step) {
		m.noteGroupStart(m.s.Attempt(step.JobId, step.Attempt), next)
	}
	m.s.PutStep(next)
	m.followSuspension(next)
}

// endStep ends a step for a reason that the leader found.
func (m *Machine) endStep(c *logv1.EndStep) *logv1.Result {
	step, refusal := m.liveStep(c.JobId, c.StepId, c.Fence)
	if refusal != nil {
		return txn.Refused(refusal)
	}
	if !state.StepEnded(c.State) {
		return txn.Refused(txn.Refuse("STATE_INVALID", stepSubject(c.JobId, c.StepId), "%s is not a state in which a step ends", c.State))
	}
	final := c.State
	if c.NotPrepared && isGroupStep(step) {
		final = stepNodeFail
	}
	m.orderStepEnd(step, final, c.Sentence)
	if c.NotPrepared && step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending {
		// No node is charged: the job itself may be why it is late, for example with an output file that blocks.
		fault := &apiv1.InfrastructureFault{Kind: faultNotPrepared, Message: c.Sentence, StepId: new(step.Id)}
		m.restartAfterFault(m.recordInfrastructureFault(m.s.Attempt(c.JobId, step.Attempt), fault), fault)
	}
	return &logv1.Result{StepId: step.Id, Attempt: step.Attempt}
}

// stepStateFor returns the state of steps that end with their attempt.
func stepStateFor(class apiv1.FailureClass) apiv1.StepState {
	switch class {
	case apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:
		return apiv1.StepState_STEP_STATE_TIMEOUT
	case classHardware, classControlPlane:
		return apiv1.StepState_STEP_STATE_NODE_FAIL
	case classLaunch:
		return apiv1.StepState_STEP_STATE_FAILED
	default:
		return apiv1.StepState_STEP_STATE_CANCELLED
	}
}

// orderStepEnd tells a step's nodes to end it. The first order's state and sentence stay.
func (m *Machine) orderStepEnd(step *apiv1.Step, final apiv1.StepState, sentence string) *apiv1.Step {
	next := state.CopyStep(step)
	next.Ending, next.Revision = true, m.rev
	if next.FinalState == apiv1.StepState_STEP_STATE_UNSPECIFIED {
		next.FinalState = final
	}
	next.EndSentence = cmp.Or(next.EndSentence, sentence)
	m.s.PutStep(next)
	m.touchPlacement(next.Placement)
	return next
}

// abandonSteps takes a node that has nothing left of an attempt out of the attempt's steps.
func (m *Machine) abandonSteps(a *apiv1.Attempt, node uint32) {
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		if slices.Contains(step.Unreported, node) {
			step = state.CopyStep(step)
			m.unmeasured(step)
			m.leaveStep(step, node)
		}
	}
}

// leaveStep records that a node has no task of a step left; the last one ends the step.
func (m *Machine) leaveStep(step *apiv1.Step, node uint32) {
	next := state.CopyStep(step)
	next.Revision = m.rev
	next.Unreported = without(&m.drafts.unreported, step.Unreported, node)
	if len(next.Unreported) > 0 {
		m.s.PutStep(next)
		return
	}
	result := resultOf(next)
	if m.s.Level() >= level.InfrastructureFaults {
		result = failIfTasksWereKilled(next, result)
	}
	next.State, next.EndTime = result.state, m.endOf(next)
	next.Suspension = lifted(next.Suspension, next.EndTime)
	next.EndSentence = cmp.Or(next.EndSentence, result.sentence)
	m.s.PutStep(next)
	m.touchPlacement(next.Placement)
	if isGroupStep(next) && m.s.Level() >= level.Diagnoses {
		m.endedGroups = append(m.endedGroups, next)
	}
	m.stepOver(next, result)
}

// stepOver draws the job's conclusions from the end of a step.
func (m *Machine) stepOver(step *apiv1.Step, r stepResult) {
	job := m.s.Job(step.JobId)
	if job.Status.Attempt != step.Attempt {
		return
	}
	if s := job.Status; step.Id != BatchStep && (r.exit.code > s.DerivedExitCode || r.exit.signal > s.DerivedExitSignal) {
		job = m.changeJob(job, func(s *apiv1.JobStatus) {
			s.DerivedExitCode = max(s.DerivedExitCode, r.exit.code)
			s.DerivedExitSignal = max(s.DerivedExitSignal, r.exit.signal)
		})
	}
	first, has := firstStepID(job.Spec.Kind)
	a := m.s.Attempt(step.JobId, step.Attempt)
	isCutOff := isCutOffByTimeLimit(&m.s.View, a, step)
	stepsDecide := a.State == attemptRunning && !isCutOff && stepsDecideOutcome(&m.s.View, a)
	if stepsDecide {
		if m.awaitLastSteps(a) {
			return
		}
		step, r = m.s.Step(a.JobId, a.Number, BatchStep), stepResult{}
	}
	if !has || step.Id != first || a.State != attemptRunning {
		return
	}
	end := ending{class: classOf(step.State), sentence: step.EndSentence, exit: r.exit, survived: job.Spec.NoKill && step.Id != BatchStep}
	if m.s.Level() >= level.Launch {
		end.at = step.EndTime
	}
	if stepsDecide {
		a, end = failForTraining(m.tx(), a, end)
	}
	failedOnNotice := end.class == apiv1.FailureClass_FAILURE_CLASS_USER_CODE && m.left(a) // Most programs save and exit with an error then.
	if failedOnNotice || m.endsAsPreempted(a, end.class) {
		end.class, end.sentence = classPreemption, a.Notice.Sentence
	}
	isOwnExit := end.class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED || end.class == classUserCode
	if isOwnExit && isNearTimeLimit(a, step.EndTime) {
		end.class, end.sentence = classTimeLimit, "it exited after the notice of its time limit"
	} else if isOwnExit && isCutOff {
		end.class, end.sentence = classTimeLimit, m.overTime(a)
	}
	a, end = checkSuccess(m.tx(), a, end)
	m.finishUnlessDrilled(continueUnfinished(m.tx(), a, end))
}

// classOf returns what the end of the first step means for the attempt.
func classOf(s apiv1.StepState) apiv1.FailureClass {
	switch s {
	case apiv1.StepState_STEP_STATE_COMPLETED:
		return apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	case apiv1.StepState_STEP_STATE_CANCELLED:
		return apiv1.FailureClass_FAILURE_CLASS_CANCELLED
	case apiv1.StepState_STEP_STATE_TIMEOUT:
		return apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	case apiv1.StepState_STEP_STATE_NODE_FAIL:
		return classHardware
	case apiv1.StepState_STEP_STATE_OUT_OF_MEMORY:
		return apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	case apiv1.StepState_STEP_STATE_FAILED:
		return apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	default:
		panic("fsm: step state " + s.String() + " is not final")
	}
}

// stepResult is what a step's exits come to.
type stepResult struct {
	state    apiv1.StepState
	exit     exit
	sentence string
}

// endedByItself reports whether every task of a step that was to end with its job had ended already, of its own: then
// the order came too late and the exits say how it ended. (A script's srun may hear of the exits before they are committed, and the
// script's own end may then overtake them.)
func endedByItself(step *apiv1.Step) bool {
	if step.FinalState != apiv1.StepState_STEP_STATE_CANCELLED {
		return false
	}
	var known uint32
	for _, x := range step.Exits {
		if x.EndedBySupervisor {
			return false
		}
		known += x.Count
	}
	return known == step.NumTasks
}

// resultOf computes a step's end from its exits: the highest code, and the highest signal if no task returned a code. Tasks that
// a supervisor ended count only if there are no others: they died of somebody else's fault.
func resultOf(step *apiv1.Step) stepResult {
	own := slices.ContainsFunc(step.Exits, func(x *apiv1.TaskExit) bool { return !x.EndedBySupervisor })
	r := stepResult{state: apiv1.StepState_STEP_STATE_COMPLETED}
	memory := false
	for _, x := range step.Exits {
		memory = memory || x.OutOfMemory
		if own && x.EndedBySupervisor {
			continue
		}
		code := x.Code
		if x.LaunchError != "" {
			code = max(code, 1)
			r.sentence = cmp.Or(r.sentence, x.LaunchError)
		}
		r.exit.code, r.exit.signal = max(r.exit.code, code), max(r.exit.signal, x.Signal)
	}
	if r.exit.code != 0 {
		r.exit.signal = 0
	}
	switch {
	case step.FinalState != apiv1.StepState_STEP_STATE_UNSPECIFIED && !endedByItself(step):
		r.state = step.FinalState
	case memory:
		r.state = apiv1.StepState_STEP_STATE_OUT_OF_MEMORY
	case r.exit != exit{}:
		r.state = apiv1.StepState_STEP_STATE_FAILED
	case len(step.Exits) == 0:
		// No node said how its tasks ended: they are gone with their nodes.
		r.state = apiv1.StepState_STEP_STATE_NODE_FAIL
	}
	return r
}

// failIfTasksWereKilled keeps a step from completing of which a supervisor has killed tasks without an order, for example because
// another task exited with 0 and left them waiting at a barrier. srun fails then, too.
func failIfTasksWereKilled(step *apiv1.Step, r stepResult) stepResult {
	for _, x := range step.Exits {
		if killed := (exit{code: x.Code, signal: x.Signal}); r.state == apiv1.StepState_STEP_STATE_COMPLETED && killed != (exit{}) {
			r.state, r.exit = apiv1.StepState_STEP_STATE_FAILED, killed
		}
	}
	return r
}

// restartWithoutNode ends a running attempt as a hardware failure, because a node could not prepare one of its steps. Otherwise the
// script would turn the node's fault into an error of the job. That is left to the script if the job does not recover automatically.
// An attempt that was given notice ends as the notice says.
func (m *Machine) restartWithoutNode(a *apiv1.Attempt, node uint32, sentence string) {
	spec := m.s.Job(a.JobId).Spec
	if m.s.Level() < level.StepFailureRecovery || !spec.AutomaticRecovery || NoticeOf(a) != nil {
		return
	}
	m.failNode(a, ending{class: classHardware, fault: node, sentence: sentence})
}
