package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/drills"
	"github.com/muster-hpc/muster/fsm/internal/permit"
	"github.com/muster-hpc/muster/fsm/internal/protection"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file carries out what package drills decides. No attempt has a drill below level.Drills.

// startDrill kills a rank of a job's last attempt, or gives the attempt notice.
func (m *Machine) startDrill(job *apiv1.Job, a *apiv1.Attempt, r *apiv1.RestartRequest) *apiv1.ErrorDetail {
	if refusal := drills.Check(m.tx(), job, a, r); refusal != nil {
		return refusal
	}
	drill := &apiv1.Drill{Kind: r.Drill, Time: m.now()}
	if r.Drill == apiv1.Drill_KIND_CRASH {
		step := drills.ChooseStep(&m.s.View, m.s.Step(job.Id, a.Number, BatchStep))
		rank := max(step.NumTasks, 1) - 1 // The first rank is the likeliest to be writing a checkpoint.
		drill.Deadline = &timestamppb.Timestamp{Seconds: m.now().Seconds + drills.CrashWaitS}
		drill.Message = fmt.Sprintf("a drill killed the program in task %d of step %d.%d", rank, job.Id, step.Id)
		if step.Id == BatchStep {
			drill.Message = "a drill killed the program that the script runs"
		}
		m.orderKill(a, &apiv1.SignalOrder{Step: new(step.Id), VictimRank: &rank})
	} else {
		if refusal := m.restart(job, 0, &apiv1.RestartRequest{Reason: "a drill"}); refusal != nil {
			return refusal
		}
		drill.Message = fmt.Sprintf("a drill gave it %d s to save", m.lastAttempt(job).Restart.GraceS)
	}
	m.changeAttempt(m.lastAttempt(job), func(a *apiv1.Attempt) { a.Drill = drill })
	return nil
}

// orderKill returns the attempt. A drill and the end of an attempt need no room below maxSignals: they give at most three orders.
func (m *Machine) orderKill(a *apiv1.Attempt, order *apiv1.SignalOrder) *apiv1.Attempt {
	order.Ordinal, order.Signal = uint32(len(a.Signals))+1, drills.KillSignal
	m.touchPlacement(a.Placement)
	return m.changeAttempt(a, func(a *apiv1.Attempt) { a.Signals = append(slices.Clone(a.Signals), order) })
}

func (m *Machine) noteDrilledCrash(a *apiv1.Attempt, answer *apiv1.ProtectionCheck) *apiv1.Attempt {
	return m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.Drill = proto.CloneOf(a.Drill)
		a.Drill.Crash = answer
	})
}

func (m *Machine) noteDrilledResume(a *apiv1.Attempt, answer *apiv1.ProtectionCheck) {
	m.changeAttempt(a, func(a *apiv1.Attempt) {
		a.Drill = proto.CloneOf(a.Drill)
		a.Drill.Resume = answer
	})
}

// finishUnlessDrilled ends an attempt as its script has ended. But a script that hides the loss of its rank, or a
// failure to load afterwards, must not complete the job.
func (m *Machine) finishUnlessDrilled(a *apiv1.Attempt, e ending) {
	hasSucceeded := e.class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED
	hasTrained := a.HasSaved || a.Progress != nil
	switch drilled := drills.FindUnjudged(&m.s.View, a); {
	case hasSucceeded && drills.HasKilledRank(a):
		e.class = classUserCode
		m.finishAttempt(m.noteDrilledCrash(a, drills.JudgeSuccess()), e)
	case hasSucceeded && drilled != nil && drilled.Drill.Resume == nil && !hasTrained: // Once, for it may have been finished.
		answer := drills.JudgeEmptyRun(a)
		m.noteDrilledResume(drilled, answer)
		m.holdAfterDrill(a, answer.Message)
	default:
		m.finishAttempt(a, e)
	}
}

// endOverdueDrill restarts a job that runs on without its rank, so that no later failure is taken for the drill.
func (m *Machine) endOverdueDrill(a *apiv1.Attempt) {
	if drills.HasKilledRank(a) && a.State == attemptRunning && !records.Later(a.Drill.Deadline, m.now()) {
		m.finishAttempt(m.noteDrilledCrash(a, drills.JudgeSurvival(a)), ending{class: classUserCode})
	}
}

// endDrillBeforeStep restarts a job whose script goes on to another training after a drill has killed one. That training
// would finish on the wrong model, and find itself done after the restart.
func (m *Machine) endDrillBeforeStep(a *apiv1.Attempt, next *apiv1.Step) {
	victim := slices.IndexFunc(a.Signals, func(order *apiv1.SignalOrder) bool { return order.VictimRank != nil })
	if m.s.Level() < level.Policies || victim < 0 || a.Signals[victim].GetStep() == BatchStep {
		return
	}
	killed := m.s.Step(a.JobId, a.Number, a.Signals[victim].GetStep())
	if killed.GetId() == next.Id-1 && trainings.FollowsKilledTraining(&m.s.View, a, killed, next) {
		m.finishAttempt(m.noteDrilledCrash(a, drills.JudgeNextTraining()), ending{class: classUserCode})
	}
}

// diagnoseUnlessDrilled returns an ended attempt and its diagnosis.
func (m *Machine) diagnoseUnlessDrilled(a *apiv1.Attempt, c diagnosis.Case) (*apiv1.Attempt, *apiv1.Diagnosis) {
	if drills.HasKilledRank(a) {
		c.Error = nil // The other ranks report the loss of their peer as a fault of the network.
	} else {
		c.Permit = permit.For(m.tx(), a)
	}
	d := diagnosis.Diagnose(c)
	a = m.s.Attempt(a.JobId, a.Number) // It has the findings now.
	if !drills.Explains(a, d) {
		if d.Action == actionFail && drills.MayHaveCaused(&m.s.View, a, d.Failure) {
			d.Action, d.ActionMessage = actionHold, "held instead of failed, because a drill has restarted it"
		}
		return a, d
	}
	d, answer := drills.Excuse(a, c, d)
	a = m.changeAttempt(a, func(a *apiv1.Attempt) { a.EndSentence = a.Drill.Message })
	return m.noteDrilledCrash(a, answer), d
}

// reviewDrilledResume judges the first training after a drill, and stops a program that has started over. a may be nil.
func (m *Machine) reviewDrilledResume(a *apiv1.Attempt) {
	if a.GetState() != attemptRunning {
		return
	}
	drilled := drills.FindUnjudged(&m.s.View, a)
	if drilled == nil {
		return
	}
	answer, hasGoneBack := protection.JudgeResume(&m.s.View, a)
	if answer == nil {
		return
	}
	m.noteDrilledResume(drilled, answer)
	if hasGoneBack && !drills.WasReleased(&m.s.View, lastStartedBefore(&m.s.View, a)) {
		// The usual SIGTERM would make the program save its new weights over the trained ones.
		m.holdAfterDrill(m.orderKill(a, &apiv1.SignalOrder{Full: true}), answer.Message)
	}
}

func (m *Machine) holdAfterDrill(a *apiv1.Attempt, reason string) {
	m.finishAttempt(a, ending{class: classRequeued, sentence: "it did not resume after a drill", hold: true})
	m.changeJob(m.s.Job(a.JobId), func(s *apiv1.JobStatus) {
		s.Sentence = fmt.Sprintf("held after a drill: %s; fix the program, then run: muster release %d", reason, a.JobId)
		m.noteHeldByMuster(s)
	})
}
