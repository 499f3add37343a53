package progress

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/curve"
	"github.com/muster-hpc/muster/fsm/internal/hangs"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// progressEveryS is the least time between two records of an attempt's progress in seconds. Every node of a job reports progress.
const progressEveryS = 60

// TakeReport takes in what a node has observed of a program: its saves, its progress, its output or its silence.
func (m *Manager) TakeReport(n *apiv1.Node, line *logv1.TaskReport) *apiv1.ErrorDetail {
	switch event := line.Event.(type) {
	case *logv1.TaskReport_CheckpointSeen:
		return m.checkpointSeen(n.Number, line, event.CheckpointSeen)
	case *logv1.TaskReport_Hung:
		return m.takeHung(n.Number, line, event.Hung)
	case *logv1.TaskReport_Progressed:
		m.noteTraining(m.AttemptFrom(n.Number, line), event.Progressed)
		m.noteFiniteLoss(m.AttemptFrom(n.Number, line), event.Progressed.GetFiniteLoss())
		m.takeProgress(n.Number, line, event.Progressed)
		curve.TakeLosses(m.Tx, m.AttemptFrom(n.Number, line), event.Progressed.GetLossRange())
		m.endLastingDivergence(m.AttemptFrom(n.Number, line))
	case *logv1.TaskReport_LastLosses:
		curve.TakeLosses(m.Tx, m.AttemptFrom(n.Number, line), event.LastLosses)
	case *logv1.TaskReport_HangInspected:
		m.takeHangInspection(n, line, event.HangInspected)
	case *logv1.TaskReport_BadOutput:
		m.takeBadOutput(n.Number, line, event.BadOutput)
	case *logv1.TaskReport_Warning:
		m.Notices.TakeWarning(m.AttemptFrom(n.Number, line), event.Warning)
		m.endLastingDivergence(m.AttemptFrom(n.Number, line))
	case *logv1.TaskReport_Finding:
		permit.TakeReport(m.Tx, m.AttemptFrom(n.Number, line), event.Finding)
	case *logv1.TaskReport_TrainingEnd:
		m.takeTrainingEnd(m.AttemptFrom(n.Number, line), event.TrainingEnd)
	case *logv1.TaskReport_TrainingProcess:
		m.takeTrainingProcess(m.AttemptFrom(n.Number, line), n.Number, event.TrainingProcess)
	case *logv1.TaskReport_HidesExits:
		if a := m.AttemptFrom(n.Number, line); a != nil {
			m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.HidesExits = event.HidesExits })
		}
	case *logv1.TaskReport_LocalReplicated:
		m.noteLocalCheckpoint(m.AttemptFrom(n.Number, line), event.LocalReplicated)
	case *logv1.TaskReport_UnusedCheckpointStep:
		m.noteUnusedCheckpoint(m.AttemptFrom(n.Number, line), event.UnusedCheckpointStep)
	default:
		return txn.Refuse("REPORT_MALFORMED", txn.JobSubject(line.JobId), "line %d of the journal says nothing", line.JournalId)
	}
	return nil
}

// takeProgress records that an attempt makes progress: the first sign, and then one in a minute whatever the nodes of a gang report.
func (m *Manager) takeProgress(node uint32, line *logv1.TaskReport, p *logv1.Progressed) {
	a := m.AttemptOf(line.JobId, line.Fence)
	if a == nil || a.State != records.AttemptRunning || !slices.Contains(a.Unaccounted, node) {
		return
	}
	m.Failures.QueueRemedyReview(a)
	m.noteGroupProgress(a, node, p.Step)
	watcher := m.watch(m.State.Attempt(a.JobId, a.Number))
	watcher.hearReport(node, p)
	a = m.State.Attempt(a.JobId, a.Number)
	progress := m.advanceProgress(a.Progress, p.Step)
	if progress == a.Progress && p.LossMicros == nil { // Only one node reports a loss, once a minute.
		return
	}
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.Progress = progress })
	m.sampleProgress(a, p, watcher.hasCounterEnded(p))
	m.noteRecovery(a.JobId, a.Number)
	if m.State.Job(a.JobId).Spec.Recovery.GetHang() != nil { // Its first node judges whether the attempt hangs.
		m.State.Touch(a.Placement.Groups[0].Nodes[0])
	}
}

// advanceProgress returns a record of progress with a new sign, or the old one, which may be nil, if that is recent.
func (m *Manager) advanceProgress(old *apiv1.Progress, step uint64) *apiv1.Progress {
	if old != nil && m.Now().Seconds < old.LastTime.Seconds+progressEveryS {
		return old
	}
	return &apiv1.Progress{FirstTime: cmp.Or(old.GetFirstTime(), m.Now()), LastTime: m.Now(), Step: max(step, old.GetStep())}
}

// takeTrainingEnd is for an attempt, which may be nil. A step's nodes each tell of their own lines, and only one has the total.
func (m *Manager) takeTrainingEnd(a *apiv1.Attempt, end *apiv1.TrainingEnd) {
	known := a.GetTrainingEnd()
	isOfSameStep := m.State.Level() >= level.FinishedRuns && known != nil && known.StepId == end.StepId && end.LoggedStep+known.LoggedStep > 0
	saysLess := isOfSameStep && end.TotalSteps == 0 && end.LoggedStep <= known.LoggedStep
	if a != nil && !saysLess {
		m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.TrainingEnd = end })
	}
}

// noteRecovery records that an interrupted job trains again, if its attempt has got that far. It is called when the
// attempt reports progress or saves, and when the leader has it reviewed.
func (m *Manager) noteRecovery(jobID, attempt uint32) {
	if recovered := notify.FindRecovery(m.Tx, m.State.Attempt(jobID, attempt)); recovered != nil {
		m.ChangeJob(m.State.Job(jobID), func(s *apiv1.JobStatus) { s.Interruptions = recovered })
	}
}

// ReviewAttempt is the leader's command about an attempt that waits for its nodes.
func (m *Manager) ReviewAttempt(c *logv1.ReviewAttempt) *logv1.Result {
	a := m.State.Attempt(c.JobId, c.Attempt)
	if a == nil || a.State == records.AttemptEnded {
		return txn.Refused(txn.Refuse("ATTEMPT_ENDED", txn.JobSubject(c.JobId), "attempt %d of job %d has ended on all its nodes", c.Attempt, c.JobId))
	}
	m.Failures.DiagnoseIfDue(a, true)
	if a = m.State.Attempt(c.JobId, c.Attempt); hangs.IsOpen(a.Hang) && !records.Later(a.Hang.Deadline, m.Now()) {
		m.endHungTasks(a)
	}
	m.Failures.EndOverdueDrill(m.State.Attempt(c.JobId, c.Attempt))
	m.watch(m.State.Attempt(c.JobId, c.Attempt)).review()
	m.Attempts.RecordUnfencedNodes(m.State.Attempt(c.JobId, c.Attempt), c.Unfenced)
	m.Failures.ScheduleRemedyReview(m.State.Attempt(c.JobId, c.Attempt))
	m.noteRecovery(c.JobId, c.Attempt)
	return &logv1.Result{Attempt: a.Number}
}
