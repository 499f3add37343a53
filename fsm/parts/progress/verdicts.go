package progress

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file stores what nodes have seen of the processes that train, and carries out the leader's verdicts on them.

const (
	// maxTrainingProcesses is the protocol's bound.
	maxTrainingProcesses = 128
	// maxPeerProcesses is enough of a wide step's nodes, which mostly report the same.
	maxPeerProcesses = 8
)

// takeTrainingProcess is for an attempt, which may be nil.
func (m *Manager) takeTrainingProcess(a *apiv1.Attempt, node uint32, p *apiv1.TrainingProcess) {
	if a == nil || !policy.IsJudged(m.State.Job(a.JobId).Spec) || p.GetStartTime().CheckValid() != nil {
		return
	}
	p.Node = node // The entry was decoded a moment ago: its messages belong to nobody else.
	all := slices.Clone(a.TrainingProcesses)
	hasFailed := func(p *apiv1.TrainingProcess) bool { return p.Exit.GetCode()+p.Exit.GetSignal() != 0 }
	peers := slices.DeleteFunc(slices.Clone(all), func(other *apiv1.TrainingProcess) bool {
		return other.StepId != p.StepId || other.Node == node || scripts.IsStray(other)
	})
	isFirstFailure := hasFailed(p) && !slices.ContainsFunc(peers, hasFailed)
	switch at := slices.IndexFunc(all, func(old *apiv1.TrainingProcess) bool { return old.Node == node && old.Id == p.Id }); {
	case at >= 0:
		all[at] = p
	case len(peers) >= maxPeerProcesses && !isFirstFailure && p.Directory == 0:
		return
	case len(all) == maxTrainingProcesses: // The saves of one that has succeeded still show that it has trained.
		oldest := max(0, slices.IndexFunc(all, func(old *apiv1.TrainingProcess) bool { return old.Exit != nil && !hasFailed(old) }))
		all = append(slices.Delete(all, oldest, oldest+1), p)
	default:
		all = append(all, p)
	}
	m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.TrainingProcesses = all })
}

// JudgeAttempt carries out a verdict, if what it rests on is still current.
func (m *Manager) JudgeAttempt(c *logv1.JudgeAttempt) *logv1.Result {
	a, subject := m.State.Attempt(c.JobId, c.Attempt), txn.JobSubject(c.JobId)
	isOpen := a.GetAwaitsVerdict() || a.GetState() == records.AttemptRunning
	if !isOpen || !proto.Equal(a.Revision, c.Revision) || !proto.Equal(m.State.LedgerRecord(c.JobId).GetRevision(), c.LedgerRevision) {
		return txn.Refused(txn.Refuse("VERDICT_STALE", subject, "attempt %d of job %d has changed since it was judged", c.Attempt, c.JobId))
	}
	if c.Verdict == nil || c.End != nil && !slices.Contains(judgedClasses, c.End.Failure) {
		return txn.Refused(txn.Refuse("VERDICT_MALFORMED", subject, "the verdict on attempt %d of job %d is incomplete", c.Attempt, c.JobId))
	}
	m.skipJudgedSaves(a, c)
	if !a.AwaitsVerdict && c.End == nil {
		return &logv1.Result{Attempt: a.Number}
	}
	a = m.recordVerdict(a, c)
	switch end := c.End; {
	case a.State != records.AttemptRunning:
		m.Attempts.Conclude(a)
	case end == nil:
		m.Attempts.FinishJudged(a, outcome.Ending{})
	case c.Verdict.HoldMessage != "":
		m.holdForCheckpoint(a, end.Message, c.Verdict.HoldMessage)
	default:
		a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = cmp.Or(a.BadOutput, end.BadOutput) })
		exit := outcome.Exit{Code: end.ExitCode, Signal: end.ExitSignal}
		m.Attempts.FinishJudged(a, outcome.Ending{Class: end.Failure, Message: end.Message, Exit: exit, IsRestart: end.IsRestart})
	}
	return &logv1.Result{Attempt: a.Number}
}

// judgedClasses are those with which a verdict may end an attempt.
var judgedClasses = []apiv1.FailureClass{
	records.ClassUserCode, apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY, records.ClassPreemption, records.ClassTimeLimit, records.ClassRequeued,
}

func (m *Manager) skipJudgedSaves(a *apiv1.Attempt, c *logv1.JudgeAttempt) {
	job := m.State.Job(a.JobId)
	for _, d := range c.Divergences {
		diverged, unaffected := state.CopyAttempt(a), map[string]bool{}
		diverged.BadOutput = d.BadOutput
		for _, save := range m.State.Ledger(job.Id) {
			unaffected[save.Path] = !slices.Contains(d.Paths, save.Path)
		}
		ledger.SkipAfterBadOutput(m.Tx, diverged, unaffected)
	}
	for _, save := range m.State.Ledger(job.Id) {
		if slices.Contains(c.DivergedPaths, save.Path) {
			ledger.Reject(m.Tx, job, checkpoint.Point(save), "the training had diverged when it ended with this save")
		}
	}
	isSound := func(save *apiv1.Checkpoint) bool { return !slices.Contains(c.StalePaths, save.Path) }
	ledger.SkipStale(m.Tx, job, slices.DeleteFunc(slices.Clone(m.State.Ledger(job.Id)), isSound))
}

// recordVerdict returns the attempt.
func (m *Manager) recordVerdict(a *apiv1.Attempt, c *logv1.JudgeAttempt) *apiv1.Attempt {
	for _, judged := range c.Steps {
		if step := m.State.Step(a.JobId, a.Number, judged.GetId()); step != nil {
			next := state.CopyStep(step)
			next.TrainingDirectory, next.Revision = new(judged.GetDirectory()), m.Revision
			m.State.PutStep(next)
		}
	}
	if c.Finding != nil {
		a, _ = permit.Action(m.Tx, a, c.Finding.Kind, c.Finding.Message)
	}
	if c.Warning != nil {
		a = m.Notices.Warn(a, c.Warning.Kind, c.Warning.Message)
	}
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.Verdict, a.AwaitsVerdict = c.Verdict, false })
}
