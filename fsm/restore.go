package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A restored state is older than what the nodes have done. Until the leader has heard from them and settles the restore, nothing
// is placed, running work is adopted (adopt.go), and a job that may have run is held instead of queued again.

const (
	// MaxHoldsPerCommand bounds the attempts in one HoldStarted, so that it fits into a log entry.
	MaxHoldsPerCommand = 500

	holdStarted = apiv1.RestoreHold_RESTORE_HOLD_STARTED
	holdUnknown = apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN

	releaseAdvice = "; check its output, then release or cancel it"
)

// beginRestore takes back the launches that were under way and frees the nodes that were kept for restarts. What became of them
// is for the nodes to report.
func (m *Machine) beginRestore() {
	for _, a := range slices.Collect(m.s.LiveAttempts()) {
		if a.State != attemptPreparing {
			continue
		}
		m.finishAttempt(a, ending{class: classRequeued, sentence: "the state was restored during the launch"})
		for _, node := range a.Unaccounted {
			m.confirmCleanup(m.s.Attempt(a.JobId, a.Number), node)
		}
	}
	for _, a := range slices.Collect(m.s.Keeping()) {
		if !records.IsLive(a) {
			m.stopKeeping(a)
		}
	}
	m.forgetTransitions(pools.Stopping)
}

// checkRestoreSettled refuses a placement while nodes may run work that the state does not know.
func checkRestoreSettled(v *View, job uint32) *apiv1.ErrorDetail {
	if records.OpenRestore(v) == nil {
		return nil
	}
	return txn.Refuse("RESTORE_OPEN", txn.JobSubject(job), "job %d cannot start before every node has reported after the restore or is fenced", job)
}

// settleRestore applies one step of the leader's reconciliation.
func (m *Machine) settleRestore(c *logv1.SettleRestore) *logv1.Result {
	restore := records.LastRestore(&m.s.View)
	isSettled := restore.GetSettleTime() != nil
	isTooLate := isSettled && c.GetAdopt() == nil && c.GetHold() == nil && c.GetRecommit() == nil
	if m.s.Level() < level.Restores || restore == nil || restore.Incarnation != c.Incarnation || isTooLate {
		return txn.Refused(txn.Refuse("RESTORE_SETTLED", "cluster", "no restore of incarnation %d waits for nodes", c.Incarnation))
	}
	var refusal *apiv1.ErrorDetail
	switch step := c.Step.(type) {
	case *logv1.SettleRestore_Adopt:
		if isSettled {
			refusal = m.adoptLate(restore, step.Adopt)
		} else {
			refusal = m.adoptAttempt(restore, step.Adopt)
		}
	case *logv1.SettleRestore_End:
		refusal = m.endVanishedAttempt(restore, step.End)
	case *logv1.SettleRestore_Hold:
		refusal = m.holdStartedJobs(step.Hold.GetAttempts())
	case *logv1.SettleRestore_Recommit:
		m.recommit(restore, step.Recommit)
	case *logv1.SettleRestore_Revoke:
		identity.RepeatRevocations(m.tx(), step.Revoke)
	case *logv1.SettleRestore_Finish:
		m.finishRestore(restore, step.Finish)
	default:
		refusal = txn.Refuse("COMMAND_MALFORMED", "command", "the command names no step of the restore")
	}
	return &logv1.Result{Refusal: refusal}
}

// endVanishedAttempt ends an attempt that its first node does not run any more.
func (m *Machine) endVanishedAttempt(restore *logv1.Restore, past *logv1.PastAttempt) *apiv1.ErrorDetail {
	a := m.attemptOf(past.GetJobId(), past.GetFence())
	if a == nil || a.State != attemptRunning || a.Fence.Incarnation >= restore.Incarnation {
		return staleFence(past.GetJobId(), past.GetFence())
	}
	end := ending{class: classHardware, sentence: "it ended before the restore"}
	endTimeFits := past.EndTime.CheckValid() == nil && records.Later(past.EndTime, a.StartTime) && records.Later(m.now(), past.EndTime)
	if endTimeFits {
		end.at = past.EndTime
	}
	if past.ExitCode != nil && past.GetExitCode() <= maxExitCode {
		end.class, end.sentence, end.exit = apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, "", exit{code: past.GetExitCode()}
		if past.GetExitCode() != 0 {
			end.class = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
		}
		m.recordScriptExit(a, end)
	}
	m.finishAttempt(m.noteLostOutputs(a, past.Publications), end)
	return nil
}

// recordScriptExit ends the batch step of an attempt with the exit code that its node remembers.
func (m *Machine) recordScriptExit(a *apiv1.Attempt, end ending) {
	step := m.s.Step(a.JobId, a.Number, BatchStep)
	if step == nil || state.StepEnded(step.State) {
		return
	}
	next := state.CopyStep(step)
	next.Revision, next.Unreported = m.rev, nil
	next.Exits = []*apiv1.TaskExit{{Count: 1, Code: end.exit.code}}
	next.State, next.EndTime = resultOf(next).state, end.at
	if next.EndTime == nil {
		next.EndTime = m.now()
	}
	m.s.PutStep(next)
}

// doubtEnding changes how an attempt from before an open restore ends, if it ends with its node or by an order that is lost. The
// attempt may have completed long ago, so the job is held, and no node is blamed.
func (m *Machine) doubtEnding(a *apiv1.Attempt, e ending) ending {
	restore := records.OpenRestore(&m.s.View)
	outcomeUnknown := e.class == classHardware || e.class == classControlPlane || e.class == classPreemption
	if restore == nil || a.Fence.Incarnation >= restore.Incarnation || a.StartTime == nil || !outcomeUnknown {
		return e
	}
	e.fault = 0
	job := m.s.Job(a.JobId)
	if job.Spec.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return e // it cannot run again without its srun or salloc
	}
	e.class = classRequeued
	e.sentence = fmt.Sprintf("held after a restore: attempt %d has ended and its outcome is unknown%s", a.Number, releaseAdvice)
	m.changeJob(job, func(s *apiv1.JobStatus) { s.Held, s.RestoreHold = heldByUser, holdStarted })
	return e
}

// holdStartedJobs holds the waiting jobs of attempts that nodes have started and the state does not know.
func (m *Machine) holdStartedJobs(attempts []*logv1.PastAttempt) *apiv1.ErrorDetail {
	if len(attempts) > MaxHoldsPerCommand {
		return txn.Refuse("TOO_MANY", "attempts", "%d attempts came at once; at most %d may", len(attempts), MaxHoldsPerCommand)
	}
	for _, past := range attempts {
		job := JobToHold(&m.s.View, past)
		if job == nil {
			continue
		}
		hold := func(one *apiv1.Job) *apiv1.ErrorDetail {
			m.holdAfterRestore(m.countLostAttempts(one, past), holdStarted, describeLostStart(past))
			return nil
		}
		if past.ArrayJobId == 0 {
			hold(job)
		} else if m.onElements(job, indexes.Of(past.ArrayIndex), hold) != nil {
			hold(job) // no job id is left for the element
		}
	}
	return nil
}

// countLostAttempts lets the job's script see that it has run before, in SLURM_RESTART_COUNT. An attempt that runs may yet be adopted.
func (m *Machine) countLostAttempts(job *apiv1.Job, past *logv1.PastAttempt) *apiv1.Job {
	if past.EndTime == nil || job.Status.Completing {
		return job
	}
	return m.changeJob(job, func(s *apiv1.JobStatus) { s.Restarts = max(s.Restarts, past.Fence.GetAttempt()) })
}

// JobToHold returns the record of the job that would run again though a node has started an attempt of it; nil if there is none.
func JobToHold(v *View, past *logv1.PastAttempt) *apiv1.Job {
	job := recordOf(v, past)
	if job == nil || !willRunAgain(v, job) || !isRestoredJob(v, job) {
		return nil
	}
	known := v.Attempt(job.Id, past.Fence.GetAttempt())
	if known.GetStartTime() != nil && proto.Equal(known.Fence, past.Fence) {
		return nil
	}
	return job
}

// recordOf returns the record that stands for the job of a reported attempt; nil if there is none.
func recordOf(v *View, past *logv1.PastAttempt) *apiv1.Job {
	if past.GetArrayJobId() != 0 {
		return v.Element(past.ArrayJobId, past.ArrayIndex)
	}
	return v.Job(past.GetJobId())
}

func describeLostStart(past *logv1.PastAttempt) string {
	message := fmt.Sprintf("held after a restore: attempt %d has run on node %.255s", past.Fence.GetAttempt(), past.Node)
	if past.ExitCode != nil {
		message += fmt.Sprintf(" and exited with code %d", past.GetExitCode())
	}
	return message + releaseAdvice
}

// willRunAgain reports whether a job waits, or will once its nodes have confirmed cleanup.
func willRunAgain(v *View, job *apiv1.Job) bool {
	if job.Status.Completing {
		return v.Attempt(job.Id, job.Status.Attempt).GetFinalState() == jobPending
	}
	return job.Status.State == jobPending
}

// isRestoredJob reports whether a job was submitted before the last restore.
func isRestoredJob(v *View, job *apiv1.Job) bool {
	return records.Later(records.LastRestore(v).GetTime(), job.Status.SubmitTime)
}

// holdAfterRestore holds a job so that its owner may release it. A hold by an operator stays one.
func (m *Machine) holdAfterRestore(job *apiv1.Job, hold apiv1.RestoreHold, message string) {
	m.stopKeeping(m.lastAttempt(job))
	m.changeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.OpenAppend = !spec.OpenTruncate // its next attempt may count as the first, which would truncate the output of the lost one
		s.Held, s.RestoreHold = max(s.Held, heldByUser), hold
		s.Sentence, s.EligibleTime, s.Ahead = message, nil, false
		if !s.Completing {
			s.Reason = standing(s)
		}
	})
}

// showRestoreHold keeps the mark and the reason of a hold after a restore in step with the hold itself.
func showRestoreHold(before, s *apiv1.JobStatus) {
	if s.RestoreHold != apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED && s.Held != 0 && s.State == jobPending && s.Sentence == "" {
		s.Sentence = before.Sentence
	}
	switch {
	case s.RestoreHold == apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED:
	case s.Held == 0:
		s.RestoreHold = apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED
	case s.Reason == apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER:
		s.Reason = apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE
	}
}

// finishRestore lets placement and checkpoint retention resume. Work that is not adopted yet is left to adopt_late.go.
func (m *Machine) finishRestore(restore *logv1.Restore, finish *logv1.FinishRestore) {
	gapMessage := fmt.Sprintf("held after a restore: it may have run, because %.500s%s", finish.GetGapMessage(), releaseAdvice)
	for _, job := range slices.Collect(m.s.ActiveJobs()) {
		mayHaveRun := !finish.GetReportsComplete() && isRestoredJob(&m.s.View, job) && willRunAgain(&m.s.View, job)
		switch {
		case mayHaveRun && job.Status.Held == 0:
			m.holdAfterRestore(job, holdUnknown, gapMessage)
		case mayHaveRun && job.Status.RestoreHold == apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED && m.s.Level() >= level.RestoreWarnings:
			// It keeps its own hold, which `muster cluster held release` must not lift.
			m.changeJob(job, func(s *apiv1.JobStatus) { m.warnAfterRestore(s, warnMayHaveRun) })
		case job.Status.Reason == apiv1.WaitReason_WAIT_REASON_RESTORE:
			m.changeJob(job, func(s *apiv1.JobStatus) { s.Reason, s.Sentence = standing(s), "" })
		}
	}
	m.warnOfLostPins()
	m.cancelRestoredLaunches(restore)
	if above := finish.GetJobIdsAbove(); above < maxJobID {
		m.s.ReserveJobIDs(above)
	}
	settled := proto.CloneOf(m.s.Rollback())
	settled.Restore.SettleTime = m.now()
	m.s.SetRollback(settled)
	m.settlePools()
	for n := range m.s.Nodes() {
		m.s.Touch(n.Number)
	}
}

// cancelRestoredLaunches ends the steps that the restored state was launching and no node runs: they may have run and ended.
func (m *Machine) cancelRestoredLaunches(restore *logv1.Restore) {
	for _, a := range slices.Collect(m.s.LiveAttempts()) {
		for _, step := range slices.Collect(m.s.LiveSteps(a.JobId, a.Number)) {
			if step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending && records.Later(restore.Time, step.CreateTime) {
				m.orderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, "the state was restored during the launch")
			}
		}
	}
}
