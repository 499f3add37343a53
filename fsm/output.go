package fsm

import (
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/curve"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file takes in what an attempt's first node has read in the job's output.

// maxSamples bounds an attempt's curve below level.LossRanges.
const maxSamples = 32

// sampleProgress adds a report to an attempt's curve, if it has a step or a loss.
func (m *Machine) sampleProgress(a *apiv1.Attempt, p *logv1.Progressed, hasCounterEnded bool) {
	if m.s.Level() < level.OutputPatterns || p.Step == 0 && p.LossMicros == nil {
		return
	}
	m.changeAttempt(a, func(a *apiv1.Attempt) {
		if m.s.Level() >= level.LossRanges {
			a.Samples = curve.Extend(a, m.now(), p)
		} else {
			a.Samples = withSample(a.Samples, m.now(), p)
		}
		if hasCounterEnded {
			a.Samples[len(a.Samples)-1].Step = 0
		}
	})
	if m.s.Level() >= level.LossRanges {
		curve.Thin(m.tx(), a.JobId)
	}
}

// withSample returns a curve that ends at a new sample, and whose others stay evenly spaced.
func withSample(old []*apiv1.ProgressSample, now *timestamppb.Timestamp, p *logv1.Progressed) []*apiv1.ProgressSample {
	samples, n := slices.Clone(old), len(old)
	if n == maxSamples {
		for i := range n / 2 {
			samples[i] = samples[2*i]
		}
		samples = samples[:n/2]
	} else if n >= 2 && samples[n-1].Time.Seconds-samples[n-2].Time.Seconds < (now.Seconds-samples[0].Time.Seconds)/maxSamples {
		samples = samples[:n-1]
	}
	return append(samples, &apiv1.ProgressSample{Time: now, Step: p.Step, LossMicros: p.LossMicros})
}

// takeBadOutput ends an attempt whose output shows a failure. If the program has crashed of it already, the diagnosis takes it into account.
func (m *Machine) takeBadOutput(node uint32, line *logv1.TaskReport, bad *apiv1.BadOutput) {
	a := m.attemptOf(line.JobId, line.Fence)
	if a == nil || a.BadOutput != nil || !slices.Contains(a.Unaccounted, node) {
		return
	}
	// A failure pattern may match what a program prints when it is stopped.
	isLateNaN := !bad.IsFailureLine && isRequeuedUndiagnosed(&m.s.View, a) && !sharesLog(&m.s.View, m.s.Job(a.JobId))
	if a.State != attemptRunning && !diagnosis.IsOpen(a.Diagnosis) && !isLateNaN {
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
func sharesLog(v *View, job *apiv1.Job) bool {
	name := job.Spec.StdoutPath
	if name == "" || strings.Contains(name, "%") {
		return false
	}
	for a := range v.LiveAttempts() {
		other := v.Job(a.JobId).Spec
		isSameFile := other.StdoutPath == name && (path.IsAbs(name) || other.WorkDir == job.Spec.WorkDir)
		if a.JobId != job.Id && a.State == attemptRunning && isSameFile {
			return true
		}
	}
	return false
}

// endForBadOutput ends an attempt, or warns if the job's policy only allows that.
func (m *Machine) endForBadOutput(a *apiv1.Attempt, kind apiv1.FindingKind, bad *apiv1.BadOutput) {
	isNews := permit.IsDue(m.s.Job(a.JobId).Spec, a, kind)
	a, mayEnd := permit.Action(m.tx(), a, kind, bad.Message)
	if !mayEnd {
		if isNews && a.State == attemptRunning {
			m.writeWarning(m.s.Job(a.JobId), bad.Message+"; the job's policy lets it go on")
		}
		return
	}
	if a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.BadOutput = bad }); a.State == attemptRunning {
		m.finishAttempt(a, ending{class: classUserCode, sentence: bad.Message, exit: exit{code: 1}})
	}
}
