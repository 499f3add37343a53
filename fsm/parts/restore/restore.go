package restore

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/parts/store"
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
	holdUnknown        = apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN
)

// Begin takes back the launches that were under way and frees the nodes that were kept for restarts. What became of them
// is for the nodes to report.
func (m *Manager) Begin() {
	for _, a := range slices.Collect(m.State.LiveAttempts()) {
		if a.State != records.AttemptPreparing {
			continue
		}
		m.Attempts.Finish(a, outcome.Ending{Class: records.ClassRequeued, Message: "the state was restored during the launch"})
		for _, node := range a.Unaccounted {
			m.Attempts.ConfirmCleanup(m.State.Attempt(a.JobId, a.Number), node)
		}
	}
	for _, a := range slices.Collect(m.State.Keeping()) {
		if !records.IsLive(a) {
			m.Devices.StopKeeping(a)
		}
	}
	m.Power.ForgetTransitions(pools.Stopping)
}

// Settle applies one step of the leader's reconciliation.
func (m *Manager) Settle(c *logv1.SettleRestore) *logv1.Result {
	restore := records.LastRestore(m.View())
	isSettled := restore.GetSettleTime() != nil
	isTooLate := isSettled && c.GetAdopt() == nil && c.GetHold() == nil && c.GetRecommit() == nil
	if m.State.Level() < level.Restores || restore == nil || restore.Incarnation != c.Incarnation || isTooLate {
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
		identity.RepeatRevocations(m.Tx, step.Revoke)
	case *logv1.SettleRestore_Finish:
		m.finishRestore(restore, step.Finish)
	default:
		refusal = txn.Refuse("COMMAND_MALFORMED", "command", "the command names no step of the restore")
	}
	return &logv1.Result{Refusal: refusal}
}

// endVanishedAttempt ends an attempt that its first node does not run any more.
func (m *Manager) endVanishedAttempt(restore *logv1.Restore, past *logv1.PastAttempt) *apiv1.ErrorDetail {
	a := m.AttemptOf(past.GetJobId(), past.GetFence())
	if a == nil || a.State != records.AttemptRunning || a.Fence.Incarnation >= restore.Incarnation {
		return store.RefuseStaleFence(past.GetJobId(), past.GetFence())
	}
	end := outcome.Ending{Class: records.ClassHardware, Message: "it ended before the restore"}
	endTimeFits := past.EndTime.CheckValid() == nil && records.Later(past.EndTime, a.StartTime) && records.Later(m.Now(), past.EndTime)
	if endTimeFits {
		end.At = past.EndTime
	}
	if past.ExitCode != nil && past.GetExitCode() <= records.MaxExitCode {
		end.Class, end.Message, end.Exit = apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, "", outcome.Exit{Code: past.GetExitCode()}
		if past.GetExitCode() != 0 {
			end.Class = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
		}
		m.recordScriptExit(a, end)
	}
	m.Attempts.Finish(m.Outcome.NoteLostOutputs(a, past.Publications), end)
	return nil
}

// recordScriptExit ends the batch step of an attempt with the exit code that its node remembers.
func (m *Manager) recordScriptExit(a *apiv1.Attempt, end outcome.Ending) {
	step := m.State.Step(a.JobId, a.Number, state.BatchStep)
	if step == nil || state.StepEnded(step.State) {
		return
	}
	next := state.CopyStep(step)
	next.Revision, next.Unreported = m.Revision, nil
	next.Exits = []*apiv1.TaskExit{{Count: 1, Code: end.Exit.Code}}
	next.State, next.EndTime = outcome.ResultOf(next).State, end.At
	if next.EndTime == nil {
		next.EndTime = m.Now()
	}
	m.State.PutStep(next)
}

// holdStartedJobs holds the waiting jobs of attempts that nodes have started and the state does not know.
func (m *Manager) holdStartedJobs(attempts []*logv1.PastAttempt) *apiv1.ErrorDetail {
	if len(attempts) > MaxHoldsPerCommand {
		return txn.Refuse("TOO_MANY", "attempts", "%d attempts came at once; at most %d may", len(attempts), MaxHoldsPerCommand)
	}
	for _, past := range attempts {
		job := JobToHold(m.View(), past)
		if job == nil {
			continue
		}
		hold := func(one *apiv1.Job) *apiv1.ErrorDetail {
			m.holdAfterRestore(m.countLostAttempts(one, past), records.HoldStarted, describeLostStart(past))
			return nil
		}
		if past.ArrayJobId == 0 {
			hold(job)
		} else if m.Depend.OnElements(job, indexes.Of(past.ArrayIndex), hold) != nil {
			hold(job) // no job id is left for the element
		}
	}
	return nil
}

// countLostAttempts lets the job's script see that it has run before, in SLURM_RESTART_COUNT. An attempt that runs may yet be adopted.
func (m *Manager) countLostAttempts(job *apiv1.Job, past *logv1.PastAttempt) *apiv1.Job {
	if past.EndTime == nil || job.Status.Completing {
		return job
	}
	return m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Restarts = max(s.Restarts, past.Fence.GetAttempt()) })
}

// JobToHold returns the record of the job that would run again though a node has started an attempt of it; nil if there is none.
func JobToHold(v *state.View, past *logv1.PastAttempt) *apiv1.Job {
	job := recordOf(v, past)
	if job == nil || !records.WillRunAgain(v, job) || !isRestoredJob(v, job) {
		return nil
	}
	known := v.Attempt(job.Id, past.Fence.GetAttempt())
	if known.GetStartTime() != nil && proto.Equal(known.Fence, past.Fence) {
		return nil
	}
	return job
}

// recordOf returns the record that stands for the job of a reported attempt; nil if there is none.
func recordOf(v *state.View, past *logv1.PastAttempt) *apiv1.Job {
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
	return message + outcome.ReleaseAdvice
}

// isRestoredJob reports whether a job was submitted before the last restore.
func isRestoredJob(v *state.View, job *apiv1.Job) bool {
	return records.Later(records.LastRestore(v).GetTime(), job.Status.SubmitTime)
}

// holdAfterRestore holds a job so that its owner may release it. A hold by an operator stays one.
func (m *Manager) holdAfterRestore(job *apiv1.Job, hold apiv1.RestoreHold, message string) {
	m.Devices.StopKeeping(m.LastAttempt(job))
	m.ChangeSpec(job, func(spec *apiv1.JobSpec, s *apiv1.JobStatus) {
		spec.OpenAppend = !spec.OpenTruncate // its next attempt may count as the first, which would truncate the output of the lost one
		s.Held, s.RestoreHold = max(s.Held, records.HeldByUser), hold
		s.Sentence, s.EligibleTime, s.Ahead = message, nil, false
		if !s.Completing {
			s.Reason = records.StandingReason(s)
		}
	})
}

// finishRestore lets placement and checkpoint retention resume. Work that is not adopted yet is left to adopt_late.go.
func (m *Manager) finishRestore(restore *logv1.Restore, finish *logv1.FinishRestore) {
	gapMessage := fmt.Sprintf("held after a restore: it may have run, because %.500s%s", finish.GetGapMessage(), outcome.ReleaseAdvice)
	for _, job := range slices.Collect(m.State.ActiveJobs()) {
		mayHaveRun := !finish.GetReportsComplete() && isRestoredJob(m.View(), job) && records.WillRunAgain(m.View(), job)
		switch {
		case mayHaveRun && job.Status.Held == 0:
			m.holdAfterRestore(job, holdUnknown, gapMessage)
		case mayHaveRun && job.Status.RestoreHold == apiv1.RestoreHold_RESTORE_HOLD_UNSPECIFIED && m.State.Level() >= level.RestoreWarnings:
			// It keeps its own hold, which `muster cluster held release` must not lift.
			m.ChangeJob(job, func(s *apiv1.JobStatus) { m.warnAfterRestore(s, warnMayHaveRun) })
		case job.Status.Reason == apiv1.WaitReason_WAIT_REASON_RESTORE:
			m.ChangeJob(job, func(s *apiv1.JobStatus) { s.Reason, s.Sentence = records.StandingReason(s), "" })
		}
	}
	m.warnOfLostPins()
	m.cancelRestoredLaunches(restore)
	if above := finish.GetJobIdsAbove(); above < records.MaxJobID {
		m.State.ReserveJobIDs(above)
	}
	settled := proto.CloneOf(m.State.Rollback())
	settled.Restore.SettleTime = m.Now()
	m.State.SetRollback(settled)
	m.Power.SettlePools()
	for n := range m.State.Nodes() {
		m.State.Touch(n.Number)
	}
}

// cancelRestoredLaunches ends the steps that the restored state was launching and no node runs: they may have run and ended.
func (m *Manager) cancelRestoredLaunches(restore *logv1.Restore) {
	for _, a := range slices.Collect(m.State.LiveAttempts()) {
		for _, step := range slices.Collect(m.State.LiveSteps(a.JobId, a.Number)) {
			if step.State == apiv1.StepState_STEP_STATE_PREPARING && !step.Ending && records.Later(restore.Time, step.CreateTime) {
				m.Attempts.OrderStepEnd(step, apiv1.StepState_STEP_STATE_CANCELLED, "the state was restored during the launch")
			}
		}
	}
}
