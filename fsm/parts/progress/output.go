package progress

import (
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/curve"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file takes in what an attempt's first node has read in the job's output.

// sampleProgress adds a report to an attempt's curve, if it has a step or a loss.
func (m *Manager) sampleProgress(a *apiv1.Attempt, p *logv1.Progressed, hasCounterEnded bool) {
	if m.State.Level() < level.OutputPatterns || p.Step == 0 && p.LossMicros == nil {
		return
	}
	m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		if m.State.Level() >= level.LossRanges {
			a.Samples = curve.Extend(a, m.Now(), p)
		} else {
			a.Samples = withSample(a.Samples, m.Now(), p)
		}
		if hasCounterEnded {
			a.Samples[len(a.Samples)-1].Step = 0
		}
	})
	if m.State.Level() >= level.LossRanges {
		curve.Thin(m.Tx, a.JobId)
	}
}

// takeBadOutput ends an attempt whose output shows a failure. If the program has crashed of it already, the diagnosis takes it into account.
func (m *Manager) takeBadOutput(node uint32, line *logv1.TaskReport, bad *apiv1.BadOutput) {
	a := m.AttemptOf(line.JobId, line.Fence)
	if a == nil || a.BadOutput != nil || !slices.Contains(a.Unaccounted, node) {
		return
	}
	// A failure pattern may match what a program prints when it is stopped.
	isLateNaN := !bad.IsFailureLine && outcome.IsRequeuedUndiagnosed(m.View(), a) && !sharesLog(m.View(), m.State.Job(a.JobId))
	if a.State != records.AttemptRunning && !diagnosis.IsOpen(a.Diagnosis) && !isLateNaN {
		return
	}
	if len(bad.Message) > bounds.MaxNameBytes || bad.GoodTime != nil && bad.GoodTime.CheckValid() != nil {
		bad = &apiv1.BadOutput{GoodStep: bad.GoodStep, Message: "its output shows a failure", IsFailureLine: bad.IsFailureLine}
	}
	kind := policy.NaNLoss
	if bad.IsFailureLine {
		kind = policy.FailureLine
	} else if m.endHopelessTraining(a, kind, trainings.Divergence{Output: bad}) {
		return
	}
	m.endForBadOutput(a, kind, bad)
}

// sharesLog reports whether another job is writing to a job's output file. Once the job's processes have closed that file, their
// node cannot tell whose its last lines are.
func sharesLog(v *state.View, job *apiv1.Job) bool {
	name := job.Spec.StdoutPath
	if name == "" || strings.Contains(name, "%") {
		return false
	}
	for a := range v.LiveAttempts() {
		other := v.Job(a.JobId).Spec
		isSameFile := other.StdoutPath == name && (path.IsAbs(name) || other.WorkDir == job.Spec.WorkDir)
		if a.JobId != job.Id && a.State == records.AttemptRunning && isSameFile {
			return true
		}
	}
	return false
}

// endForBadOutput ends an attempt, or warns if the job's policy only allows that.
func (m *Manager) endForBadOutput(a *apiv1.Attempt, kind apiv1.FindingKind, bad *apiv1.BadOutput) {
	isNews := permit.IsDue(m.State.Job(a.JobId).Spec, a, kind)
	a, mayEnd := permit.Action(m.Tx, a, kind, bad.Message)
	if !mayEnd {
		if isNews && a.State == records.AttemptRunning {
			m.Notices.WriteWarning(m.State.Job(a.JobId), bad.Message+"; the job's policy lets it go on")
		}
		return
	}
	if a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = bad }); a.State == records.AttemptRunning {
		m.Attempts.Finish(a, outcome.Ending{Class: records.ClassUserCode, Message: bad.Message, Exit: outcome.Exit{Code: 1}})
	}
}
