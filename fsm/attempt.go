package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/internal/incidents"
	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/internal/totals"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/outputs"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/recovery"
	"github.com/muster-hpc/muster/fsm/state"
)

const (
	classHardware    = apiv1.FailureClass_FAILURE_CLASS_HARDWARE
	classLaunch      = apiv1.FailureClass_FAILURE_CLASS_LAUNCH
	classPreemption  = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
	classRequeued    = apiv1.FailureClass_FAILURE_CLASS_REQUEUED
	classUserCode    = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	classOutOfMemory = apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	classHang        = apiv1.FailureClass_FAILURE_CLASS_HANG
	// classControlPlane has the consequences of classHardware for the job, and none for its budgets or the node.
	classControlPlane = apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE
	// nodeLaunchFailures is the number of consecutive launch failures of its own after which a node is drained. One can be bad luck.
	nodeLaunchFailures = 3
)

// attemptOf returns the attempt whose present placement a fence names, or nil.
func (m *Machine) attemptOf(job uint32, f *apiv1.Fence) *apiv1.Attempt {
	a := m.s.Attempt(job, f.GetAttempt())
	if a == nil || a.Fence.Incarnation != f.GetIncarnation() || a.Fence.Placement != f.GetPlacement() {
		return nil
	}
	return a
}

func staleFence(job uint32, f *apiv1.Fence) *apiv1.ErrorDetail {
	return txn.Refuse("FENCE_STALE", txn.JobSubject(job), "attempt %d, placement %d of job %d is not the present one", f.GetAttempt(), f.GetPlacement(), job)
}

// checkPrepared checks that exactly the nodes of a placement are prepared.
func (m *Machine) checkPrepared(subject string, p *apiv1.Placement, prepared []*apiv1.PreparedNode) *apiv1.ErrorDetail {
	nodes := records.NodesOf(p)
	ready := make(map[uint32]bool, len(prepared))
	for _, n := range prepared {
		ready[n.Node] = true
	}
	for _, n := range nodes {
		if !ready[n] {
			return txn.Refuse("NOT_PREPARED", subject, "node %s has not prepared; nothing starts before every node has", m.s.Node(n).Spec.Name)
		}
	}
	if len(prepared) != len(nodes) {
		return txn.Refuse("NOT_PREPARED", subject, "%d nodes are said to be prepared; there are %d", len(prepared), len(nodes))
	}
	return nil
}

// startAttempt starts a prepared attempt with its first step.
func (m *Machine) startAttempt(c *logv1.StartAttempt) *logv1.Result {
	a := m.attemptOf(c.JobId, c.Fence)
	if a == nil {
		return txn.Refused(staleFence(c.JobId, c.Fence))
	}
	if a.State != attemptPreparing {
		return txn.Refused(txn.Refuse("ATTEMPT_NOT_PREPARING", txn.JobSubject(c.JobId), "attempt %d of job %d is not preparing any more", a.Number, c.JobId))
	}
	for before := range m.s.Unconcluded(c.JobId) {
		if before.Number < a.Number {
			return txn.Refused(txn.Refuse("ATTEMPT_UNACCOUNTED", txn.JobSubject(c.JobId),
				"cleanup of attempt %d of job %d is not confirmed on every node", before.Number, c.JobId))
		}
	}
	if refusal := m.checkPrepared(txn.JobSubject(c.JobId), a.Placement, c.Prepared); refusal != nil {
		return txn.Refused(refusal)
	}
	for _, u := range a.Unprepared {
		if _, index := holding(a, u.Node); index >= 0 {
			return txn.Refused(txn.Refuse("NOT_PREPARED", txn.JobSubject(c.JobId), "a node could not prepare: %s", u.Sentence))
		}
	}
	if m.failUncontainedAttempt(a) {
		return &logv1.Result{Attempt: a.Number}
	}
	next := state.CopyAttempt(a)
	if m.s.Level() >= level.Recovery {
		var refusal *apiv1.ErrorDetail
		if next.Resume, refusal = m.resumePoint(m.s.Job(c.JobId), c.Resume); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	next.LocalResume = acceptLocalResume(&m.s.View, next, c.LocalResume) // never offered below level.LocalCheckpoints
	if m.holdIfCheckpointIsLost(next) {
		return &logv1.Result{Attempt: a.Number}
	}
	next.State, next.Prepared, next.StartTime, next.Revision = attemptRunning, c.Prepared, m.now(), m.rev
	limit, mayBeCapped := runs.FirstLimit(&m.s.View, m.reservations.Book(&m.s.View), m.s.Job(c.JobId), next)
	if !mayBeCapped {
		limit.Seconds = m.untilDeadline(m.s.Job(c.JobId), next.TimeLimitS)
	}
	next.TimeLimitS, next.LimitNoticeS = limit.Seconds, limitNoticeS(&m.s.View, m.s.Job(c.JobId), limit)
	next.Watch = startWatch(&m.s.View, next)
	m.s.PutAttempt(next)
	hasTimeMin := m.s.Job(c.JobId).Spec.TimeMinS != 0 // never below level.NodeRequests
	job := m.changeJob(m.s.Job(c.JobId), func(s *apiv1.JobStatus) {
		s.State, s.StartTime, s.LaunchFailures, s.Ahead = jobRunning, m.now(), 0, false
		s.FailedNode = ""
		if mayBeCapped {
			limit.Show(s)
		} else if hasTimeMin { // The job accepts the limit that its deadline leaves.
			s.TimeLimitS = min(s.TimeLimitS, next.TimeLimitS)
		}
		if resumesFromProgress(&m.s.View, next) {
			s.StalledRestarts, s.Streak = 0, nil
		}
		storageReached(s, c.Storage)
		s.Preemption = m.preemptionAtStart(next)
		s.Reason, s.Sentence = apiv1.WaitReason_WAIT_REASON_UNSPECIFIED, ""
	})
	if id, has := firstStepID(job.Spec.Kind); has {
		if step := m.s.Step(c.JobId, a.Number, id); step != nil && !step.Ending {
			m.runStep(step, stepPrepared(step.Placement, c.Prepared))
		}
	}
	m.clearLaunchFailures(records.NodesOf(a.Placement))
	totals.CountRecovery(m.tx(), next)
	incidents.RecordRestart(m.tx(), lastStartedBefore(&m.s.View, next), next)
	if m.s.Level() >= level.TrainingSteps && trainings.CannotBeToldApart(&m.s.View, next) {
		m.warn(m.s.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_SEVERAL_TRAININGS, severalTrainingsMessage)
	}
	m.warnOfBadSave(next)
	if missed := describeMissedLocal(&m.s.View, next); missed != "" && c.LocalResume == nil {
		m.warn(m.s.Attempt(a.JobId, a.Number), apiv1.AttemptWarning_KIND_MISSED_LOCAL_CHECKPOINT, missed)
	}
	m.touchPlacement(a.Placement)
	return &logv1.Result{Attempt: a.Number}
}

// stepPrepared picks the reports of a step's nodes, in the order given.
func stepPrepared(p *apiv1.Placement, prepared []*apiv1.PreparedNode) []*apiv1.PreparedNode {
	nodes := records.NodesOf(p)
	if len(nodes) == len(prepared) {
		return prepared
	}
	var own []*apiv1.PreparedNode
	isOwn := setOf(nodes)
	for _, n := range prepared {
		if isOwn[n.Node] {
			own = append(own, n)
		}
	}
	return own
}

// endAttempt ends an attempt for a reason that the leader found.
func (m *Machine) endAttempt(c *logv1.EndAttempt) *logv1.Result {
	a := m.attemptOf(c.JobId, c.Fence)
	if a == nil {
		return txn.Refused(staleFence(c.JobId, c.Fence))
	}
	if a.State != attemptPreparing && a.State != attemptRunning {
		return txn.Refused(txn.Refuse("ATTEMPT_ENDED", txn.JobSubject(c.JobId), "attempt %d of job %d has ended already", a.Number, c.JobId))
	}
	if c.Failure == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED {
		return txn.Refused(txn.Refuse("FAILURE_MISSING", txn.JobSubject(c.JobId), "an attempt is ended for a reason; none is given"))
	}
	if c.FaultNode != 0 && m.s.Node(c.FaultNode) == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", c.FaultNode), "there is no node with the number %d", c.FaultNode))
	}
	if c.PreemptedBy != 0 {
		if refusal := m.checkMadeWay(a, c); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	storage := c.Failure == classLaunch && lacksStorage(a, c.FaultNode)
	e := ending{class: c.Failure, storage: storage, sentence: c.Sentence, fault: c.FaultNode, failed: c.FaultTime}
	if storage && isShortage(m.s.Job(a.JobId).Status.StorageFault) {
		e.fault = 0 // The node has only found the storage full.
	}
	if c.Failure == classLaunch && !isUnprepared(a, c.FaultNode) && hadOutageSince(&m.s.View, a.PlaceTime) {
		e.isOutage, e.fault = true, 0 // No node has reported a failure; the launch only took too long.
	}
	_, index := holding(a, c.FaultNode)
	switch isNodeFailure := c.FaultNode != 0 && c.Failure == classHardware; {
	case isNodeFailure && index >= 0:
		m.failNode(a, e)
	case isNodeFailure && a.Membership != nil:
		return txn.Refused(txn.Refuse("PLACEMENT_STALE", txn.JobSubject(c.JobId), "node %d has left attempt %d of job %d", c.FaultNode, a.Number, c.JobId))
	default:
		m.finishAttempt(a, e)
	}
	return &logv1.Result{Attempt: a.Number}
}

// ending says how an attempt ends.
type ending struct {
	class    apiv1.FailureClass
	sentence string
	fault    uint32 // node number; 0 if none
	exit     exit
	// symptom is the class before a fault of the cluster changed it; unspecified if none did.
	symptom apiv1.FailureClass
	// usersFault marks a launch failure that another try cannot cure.
	usersFault bool
	// storage marks a storage or name service outage, which the job waits out.
	storage bool
	// isOutage marks a launch that an outage of the control plane has delayed. It does not count towards launch_tries.
	isOutage bool
	// hold holds the job when it is queued again.
	hold bool
	// notBefore is before when the job is not placed again; nil if it need not wait.
	notBefore *timestamppb.Timestamp
	// at is when it ended, if that is known better than by the state time at which that became known.
	at *timestamppb.Timestamp
	// failed is the last sign of life of what failed, if that was before the end.
	failed *timestamppb.Timestamp
	// survived says that work went on to its end in spite of lost nodes, as its user wished: it is not repeated.
	survived bool
	// cancelled says that it made way and is not to be queued again.
	cancelled bool
	// isRestart marks a requeue that keeps the nodes and the time limit's count.
	isRestart bool
}

// exit is a code and a signal.
type exit struct{ code, signal uint32 }

// isRequeued is the requeue rule: whether a job is queued again after an attempt that ended like this.
func isRequeued(spec *apiv1.JobSpec, e ending) bool {
	switch e.class {
	case classHardware, classControlPlane, classPreemption:
		return spec.Requeue && !e.survived && !e.cancelled
	case classRequeued:
		return true
	case classLaunch:
		return !e.usersFault
	default:
		return false
	}
}

// finalOutcome returns the final state and reason of a job that is not queued again.
func finalOutcome(e ending) (apiv1.JobState, apiv1.WaitReason) {
	switch e.class {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED:
		return apiv1.JobState_JOB_STATE_COMPLETED, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	case classHardware, classControlPlane:
		return apiv1.JobState_JOB_STATE_NODE_FAIL, apiv1.WaitReason_WAIT_REASON_NODE_DOWN
	case classLaunch:
		return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_JOB_LAUNCH_FAILURE
	case classPreemption:
		return apiv1.JobState_JOB_STATE_PREEMPTED, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	case apiv1.FailureClass_FAILURE_CLASS_USER_CODE:
		if e.exit.code == 0 && e.exit.signal != 0 {
			return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_RAISED_SIGNAL
		}
		return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_NON_ZERO_EXIT_CODE
	case apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY:
		return apiv1.JobState_JOB_STATE_OUT_OF_MEMORY, apiv1.WaitReason_WAIT_REASON_OUT_OF_MEMORY
	case apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:
		return apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.WaitReason_WAIT_REASON_TIME_LIMIT
	case apiv1.FailureClass_FAILURE_CLASS_HANG:
		return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	case apiv1.FailureClass_FAILURE_CLASS_CANCELLED:
		return jobCancelled, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	default:
		// Requeued jobs do not get here, and clean lets no other class into the log.
		panic("fsm: failure class " + e.class.String() + " has no outcome")
	}
}

// finishAttempt ends a live attempt: every way an attempt can end goes through here. Its nodes confirm the cleanup later.
func (m *Machine) finishAttempt(a *apiv1.Attempt, e ending) {
	if isDiscarded(&m.s.View, a) {
		a = m.orderKill(a, &apiv1.SignalOrder{Full: true})
	}
	a, e = m.adoptDivergence(a, e)
	e = m.doubtSuccess(a, m.doubtEnding(a, e))
	a, e = m.doubtWeights(a, e)
	a, e = m.doubtLosses(a, e)
	a, e = m.doubtEvaluation(a, e)
	e = m.weighInfrastructureFaults(a, e)
	e = endAtCap(&m.s.View, m.reservations.Book(&m.s.View), a, e)
	if e.class == classPreemption && a.Notice.GetCause() == causeRestart {
		e.class, e.sentence, e.isRestart = classRequeued, a.Restart.GetMessage(), true
	}
	forNode := e
	e = m.spareUnstarted(a, e)
	next := state.CopyAttempt(a)
	next.PreemptedBy, e.cancelled = m.madeWay(a, e.class)
	m.gotFurther(a)
	job := m.s.Job(a.JobId)
	if e.at == nil {
		e.at = m.now()
	}
	next.ChargedUntil = m.chargeUse(a, e.at, true).ChargedUntil
	next.Suspension = lifted(a.Suspension, e.at)
	if a.Suspension.GetByOperator() && e.class != classRequeued && m.s.Level() >= level.KeptSuspensions {
		next.Suspension.ByOperator = true // A restart then waits for the operator.
	}
	next.State, next.EndTime, next.Failure, next.EndSentence, next.Revision = attemptEnding, e.at, e.class, e.sentence, m.rev
	if n := m.s.Node(e.fault); n != nil && !(e.usersFault && m.s.Level() >= level.UnstartedNeedsNoCleanup) {
		next.FaultNode = n.Spec.Name
	}
	if m.s.Level() >= level.Recovery {
		next.FaultTime = faultTime(a, e)
	}
	ended := a
	if m.s.Level() >= level.Diagnoses {
		ended = next
		m.dropGroupDiagnoses(next)
		next.Hang = hangs.Complete(&m.s.View, next.Hang)
	}
	f := m.decideFollowUp(job, ended, e)
	next.Findings = m.s.Attempt(a.JobId, a.Number).Findings // A diagnosis may have added some.
	reason := m.recordOutcome(job, a, next, e, f)
	closeWatch(next)
	next.PairSearch = openPairSearch(&m.s.View, next)
	if next.FinalState != jobCompleted {
		m.forgetOutputs(next)
	}
	m.s.PutAttempt(next)
	if e.class == classHardware && f.diagnosis == nil && m.s.Level() >= level.Diagnoses {
		m.dueForReview = append(m.dueForReview, state.PackAttempt(a.JobId, a.Number))
	}
	if !diagnosis.IsOpen(f.diagnosis) {
		totals.CountFailure(m.tx(), e.class)
		incidents.RecordAttempt(m.tx(), next)
	}
	m.dropKept(next, func(l *apiv1.Leftover) bool {
		return next.KeepUntil == nil || slices.Contains(NoticeOf(a).GetLeaving(), l.Node)
	})
	for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
		if !step.Ending {
			m.orderStepEnd(step, stepStateFor(e.class), e.sentence)
		}
	}
	m.changeJob(job, func(s *apiv1.JobStatus) {
		s.Completing, s.Suspension, s.Observations = true, next.Suspension, nil
		s.ExitCode, s.ExitSignal = e.exit.code, e.exit.signal
		m.showOutcome(s, next, e, f, reason)
	})
	if e.class == classLaunch && !e.usersFault && e.fault != 0 && !isUnprepared(a, e.fault) {
		m.recordLaunchFailure(e.fault, e.sentence)
	}
	isChargeable := a.StartTime != nil || m.s.Level() < level.Incidents
	if forNode.class == classHardware && m.s.Level() >= level.Recovery && isChargeable && !isUnprepared(a, forNode.fault) {
		m.recordHardwareFault(forNode.fault, a.JobId, e.sentence)
	}
	m.touchAttempt(next)
}

// recordOutcome writes what follows into next, the ended copy of a. It returns the reason of a job that is not queued again.
func (m *Machine) recordOutcome(job *apiv1.Job, a, next *apiv1.Attempt, e ending, f followUp) (reason apiv1.WaitReason) {
	if m.s.Level() >= level.Recovery {
		m.recordFollowUp(next, f)
	}
	switch {
	case f.requeues:
		next.FinalState = jobPending
	case e.class == apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT && m.reachedDeadline(job, a):
		next.FinalState, reason = jobDeadline, apiv1.WaitReason_WAIT_REASON_DEADLINE
	default:
		next.FinalState, reason = finalOutcome(e)
	}
	return reason
}

// showOutcome writes what follows on an ended attempt into its job's status.
func (m *Machine) showOutcome(s *apiv1.JobStatus, a *apiv1.Attempt, e ending, f followUp, reason apiv1.WaitReason) {
	s.Sentence = e.sentence
	if m.s.Level() >= level.DelayedFencing && a.Failure == classHardware && a.FaultNode != "" {
		s.FailedNode = a.FaultNode
	}
	switch {
	case diagnosis.IsOpen(f.diagnosis):
		s.Reason, s.Ahead = apiv1.WaitReason_WAIT_REASON_CLEANING, true
	case a.FinalState == jobPending:
		runs.Uncap(s)
		s.ContinuesRun = runs.LeewayOf(&m.s.View, m.s.Job(a.JobId)).MayBeCapped
		carryTimeLimit(m.s.Level(), s, a)
		m.scheduleRestart(s, e, f)
		if a.Suspension.GetByOperator() {
			s.Held, s.Ahead, s.Sentence = heldByOperator, false, "held, because an operator had suspended it: "+e.sentence
		}
	default:
		s.Reason, s.EndTime, s.Ahead = reason, e.at, false
		if a.FinalState == jobCancelled {
			s.CancelledBy = m.cmd.Principal.Uid
		}
	}
}

// faultTime returns when an attempt failed, if that was before its end.
func faultTime(a *apiv1.Attempt, e ending) *timestamppb.Timestamp {
	if e.failed == nil || e.failed.CheckValid() != nil {
		return nil
	}
	if records.Later(a.PlaceTime, e.failed) {
		e.failed = a.PlaceTime
	}
	if !records.Later(e.at, e.failed) {
		return nil
	}
	return e.failed
}

// scheduleRestart sets when and whether a job that is queued again may be placed.
func (m *Machine) scheduleRestart(s *apiv1.JobStatus, e ending, f followUp) {
	s.Reason = apiv1.WaitReason_WAIT_REASON_CLEANING
	if e.hold {
		s.Held = heldByUser
	}
	if e.notBefore != nil {
		s.NotBefore = e.notBefore
	}
	if m.s.Level() >= level.Recovery {
		m.recordRequeue(s, e.class, f)
	}
	if e.storage {
		m.waitForStorage(s, e)
		return
	}
	s.StorageFault, s.StorageFailures = nil, 0
	if e.class != classLaunch || e.isOutage {
		return
	}
	s.LaunchFailures++
	if tries := m.s.Settings().LaunchTries; s.LaunchFailures >= tries {
		s.Held, s.NotBefore = heldByOperator, nil
		s.Sentence = fmt.Sprintf("held after %d failed launches, the last one: %s; release it when the cause is gone", s.LaunchFailures, e.sentence)
		m.noteHeldByMuster(s)
		return
	}
	// 2^(n-1) seconds after the n-th failure, up to an hour: a broken node costs little time, and a broken cluster gets few tries.
	delay := int64(1) << min(s.LaunchFailures-1, 12)
	s.NotBefore = &timestamppb.Timestamp{Seconds: m.now().Seconds + min(delay, 3600), Nanos: m.now().Nanos}
}

// recordLaunchFailure charges a launch failure to a node, and drains it when it was one too many in a row.
func (m *Machine) recordLaunchFailure(number uint32, sentence string) {
	m.changeNode(m.s.Node(number), func(n *apiv1.Node) {
		n.LaunchFailures++
		if n.LaunchFailures >= nodeLaunchFailures && !n.Drain {
			m.drainForFailures(n, fmt.Sprintf("%d launches failed here in a row, the last one: %s", n.LaunchFailures, sentence))
		}
	})
}

// clearLaunchFailures ends the row of launch failures of nodes that prepared something in time.
func (m *Machine) clearLaunchFailures(numbers []uint32) {
	for _, number := range numbers {
		if n := m.s.Node(number); n.LaunchFailures > 0 {
			m.changeNode(n, func(n *apiv1.Node) { n.LaunchFailures = 0 })
		}
	}
}

// confirmCleanup records that nothing of an attempt is left on a node: its devices are free. The attempt has ended, or the node has
// left it; the last node concludes an ended attempt.
func (m *Machine) confirmCleanup(a *apiv1.Attempt, node uint32) {
	if slices.Contains(a.Unaccounted, node) {
		m.confirmCleanupKeeping(m.takeEvidence(a, node, false), node, nil)
	}
}

// confirmCleanupKeeping confirms the cleanup on one node, and keeps the node for the job if kept is not nil.
func (m *Machine) confirmCleanupKeeping(a *apiv1.Attempt, node uint32, kept *apiv1.Leftover) {
	if !slices.Contains(a.Unaccounted, node) {
		return
	}
	next := state.CopyAttempt(a)
	next.Revision = m.rev
	if kept == nil {
		m.freeDevices(a, node)
	} else {
		next.Kept = m.drafts.kept.replace(a.Kept, len(a.Kept), len(a.Kept), kept)
	}
	next.Unaccounted = without(&m.drafts.unaccounted, a.Unaccounted, node)
	next.Leftovers = slices.DeleteFunc(slices.Clone(a.Leftovers), func(l *apiv1.Leftover) bool { return l.Node == node })
	next.Membership = afterCleanupOf(a.Membership, node)
	if reportOn(a, node) != nil {
		m.changeNode(m.s.Node(node), func(n *apiv1.Node) { n.Untested = true })
	}
	m.s.PutAccounted(next, node)
	m.s.Touch(node)
	m.abandonSteps(next, node)
	if len(next.Unaccounted) == 0 {
		m.concludeAttempt(next)
	}
}

// concludeAttempt ends an attempt whose cleanup every node has confirmed. Once that holds for all attempts of the job, the job takes the state
// decided at the last one's end. A later attempt may have been placed, and even have ended, while this one's cleanup was unconfirmed.
func (m *Machine) concludeAttempt(a *apiv1.Attempt) {
	if diagnosis.IsOpen(a.Diagnosis) {
		m.concludeDiagnosis(a)
		a = m.s.Attempt(a.JobId, a.Number)
	}
	a = m.concludeFirstError(m.warnOfFailedLastStep(m.diagnoseSelfRequeue(a)))
	m.skipAfterLateNaN(a)
	skipStaleStages(m.tx(), a)
	m.recordUnfencedNodes(a, nil)
	next := state.CopyAttempt(a)
	next.State, next.Revision = attemptEnded, m.rev
	m.s.PutAttempt(next)
	job := m.s.Job(a.JobId)
	last := m.lastAttempt(job)
	if last.State == attemptPreparing {
		m.s.Touch(last.Placement.Groups[0].Nodes[0]) // It looks at the checkpoints once more: nobody can write over them now.
	}
	for range m.s.Unconcluded(a.JobId) {
		return
	}
	m.settleRestarts(job.Id)
	job, last = m.s.Job(job.Id), m.lastAttempt(job)
	if last.KeepUntil != nil && len(last.Kept) == 0 {
		last = m.stopKeeping(last)
	}
	job = m.changeJob(job, func(s *apiv1.JobStatus) {
		s.State, s.Completing = last.FinalState, false
		if last.FinalState != jobPending {
			outputs.Settle(m.tx(), s, last)
			return
		}
		m.countRestart(s, last)
		m.markRequeued(s)
	})
	m.refreshHolders(job)
}

// markRequeued sets what a job shows that waits once more.
func (m *Machine) markRequeued(s *apiv1.JobStatus) {
	s.Completing, s.EligibleTime = false, m.now()
	switch {
	case s.Held == heldByOperator:
		s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN, nil
	case s.Held == heldByUser:
		s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER, nil
	case records.Later(s.NotBefore, m.now()):
		s.Reason, s.EligibleTime = apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF, s.NotBefore
	default:
		if s.Reason = standing(s); s.Dependency != "" {
			s.EligibleTime = nil
		}
	}
}

// requeueEndedJob takes an ended job up again.
func (m *Machine) requeueEndedJob(s *apiv1.JobStatus, sentence string, hold bool) {
	s.State, s.EndTime, s.CancelledBy, s.Sentence, s.NotBefore = jobPending, nil, 0, sentence, nil
	s.LaunchFailures, s.StalledRestarts, s.Streak = 0, 0, nil
	giveTimeBack(s)
	if s.Attempt > 0 {
		s.Restarts++
		if m.s.Level() >= level.Recovery {
			s.RestartsByClass = recovery.CountRestart(s.RestartsByClass, classRequeued)
		}
	}
	if hold {
		s.Held = heldByUser
	}
	m.markRequeued(s)
}
