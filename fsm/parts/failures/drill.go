package failures

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/protection"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file carries out what package drills decides. No attempt has a drill below level.Drills.

func (m *Manager) noteDrilledCrash(a *apiv1.Attempt, answer *apiv1.ProtectionCheck) *apiv1.Attempt {
	return m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.Drill = proto.CloneOf(a.Drill)
		a.Drill.Crash = answer
	})
}

func (m *Manager) noteDrilledResume(a *apiv1.Attempt, answer *apiv1.ProtectionCheck) {
	m.ChangeAttempt(a, func(a *apiv1.Attempt) {
		a.Drill = proto.CloneOf(a.Drill)
		a.Drill.Resume = answer
	})
}

// FinishUnlessDrilled ends an attempt as its script has ended. But a script that hides the loss of its rank, or a
// failure to load afterwards, must not complete the job.
func (m *Manager) FinishUnlessDrilled(a *apiv1.Attempt, e outcome.Ending) {
	hasSucceeded := e.Class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	hasTrained := a.HasSaved || a.Progress != nil
	switch drilled := drills.FindUnjudged(m.View(), a); {
	case hasSucceeded && drills.HasKilledRank(a):
		e.Class = records.ClassUserCode
		m.Attempts.Finish(m.noteDrilledCrash(a, drills.JudgeSuccess()), e)
	case hasSucceeded && drilled != nil && drilled.Drill.Resume == nil && !hasTrained: // Once, for it may have been finished.
		answer := drills.JudgeEmptyRun(a)
		m.noteDrilledResume(drilled, answer)
		m.holdAfterDrill(a, answer.Message)
	default:
		m.Attempts.Finish(a, e)
	}
}

// EndOverdueDrill restarts a job that runs on without its rank, so that no later failure is taken for the drill.
func (m *Manager) EndOverdueDrill(a *apiv1.Attempt) {
	if drills.HasKilledRank(a) && a.State == records.AttemptRunning && !records.Later(a.Drill.Deadline, m.Now()) {
		m.Attempts.Finish(m.noteDrilledCrash(a, drills.JudgeSurvival(a)), outcome.Ending{Class: records.ClassUserCode})
	}
}

// EndDrillBeforeStep restarts a job whose script goes on to another training after a drill has killed one. That training
// would finish on the wrong model, and find itself done after the restart.
func (m *Manager) EndDrillBeforeStep(a *apiv1.Attempt, next *apiv1.Step) {
	victim := slices.IndexFunc(a.Signals, func(order *apiv1.SignalOrder) bool { return order.VictimRank != nil })
	if m.State.Level() < level.Policies || victim < 0 || a.Signals[victim].GetStep() == state.BatchStep {
		return
	}
	killed := m.State.Step(a.JobId, a.Number, a.Signals[victim].GetStep())
	if killed.GetId() == next.Id-1 && trainings.FollowsKilledTraining(m.View(), a, killed, next) {
		m.Attempts.Finish(m.noteDrilledCrash(a, drills.JudgeNextTraining()), outcome.Ending{Class: records.ClassUserCode})
	}
}

// diagnoseUnlessDrilled returns an ended attempt and its diagnosis.
func (m *Manager) diagnoseUnlessDrilled(a *apiv1.Attempt, c diagnosis.Case) (*apiv1.Attempt, *apiv1.Diagnosis) {
	if drills.HasKilledRank(a) {
		c.Error = nil // The other ranks report the loss of their peer as a fault of the network.
	} else {
		c.Permit = permit.For(m.Tx, a)
	}
	d := diagnosis.Diagnose(c)
	a = m.State.Attempt(a.JobId, a.Number) // It has the findings now.
	if !drills.Explains(a, d) {
		if d.Action == records.ActionFail && drills.MayHaveCaused(m.View(), a, d.Failure) {
			d.Action, d.ActionMessage = records.ActionHold, "held instead of failed, because a drill has restarted it"
		}
		return a, d
	}
	d, answer := drills.Excuse(a, c, d)
	a = m.ChangeAttempt(a, func(a *apiv1.Attempt) { a.EndSentence = a.Drill.Message })
	return m.noteDrilledCrash(a, answer), d
}

// reviewDrilledResume judges the first training after a drill, and stops a program that has started over. a may be nil.
func (m *Manager) reviewDrilledResume(a *apiv1.Attempt) {
	if a.GetState() != records.AttemptRunning {
		return
	}
	drilled := drills.FindUnjudged(m.View(), a)
	if drilled == nil {
		return
	}
	answer, hasGoneBack := protection.JudgeResume(m.View(), a)
	if answer == nil {
		return
	}
	m.noteDrilledResume(drilled, answer)
	if hasGoneBack && !drills.WasReleased(m.View(), records.LastStartedBefore(m.View(), a)) {
		// The usual SIGTERM would make the program save its new weights over the trained ones.
		m.holdAfterDrill(m.Notices.OrderKill(a, &apiv1.SignalOrder{Full: true}), answer.Message)
	}
}

func (m *Manager) holdAfterDrill(a *apiv1.Attempt, reason string) {
	m.Attempts.Finish(a, outcome.Ending{Class: records.ClassRequeued, Message: "it did not resume after a drill", Hold: true})
	m.ChangeJob(m.State.Job(a.JobId), func(s *apiv1.JobStatus) {
		s.Sentence = fmt.Sprintf("held after a drill: %s; fix the program, then run: muster release %d", reason, a.JobId)
		m.NoteHeldByMuster(s)
	})
}
