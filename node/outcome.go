package node

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/internal/steptrace"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// finish puts a step's end into the journal; false if ctx ended before.
func (a *Agent) finish(ctx context.Context, s *step, state *supervisorv1.StepState) bool {
	a.mu.Lock()
	a.health.SelfCheck.AddStuck(describeStuck(s.label(), s.record.GetOrder(), state.GetStuck()))
	s.startNS = max(s.startNS, state.GetStartBootNs())
	if s.failed != nil {
		s.setFinal(s.failed.State())
	} else {
		s.setFinal(state)
	}
	if s.failure == nil && !s.isEnding {
		s.failure = outcome.FindFailure(a.cfg.Spec.GetName(), s.record.GetOrder(), s.final)
	}
	s.awaitsDiagnosis = a.needsDiagnosis(s)
	a.traceOf(s).RecordEnd(s.outcome())
	reported, event := s.reported, a.describeEnd(s, state)
	a.hooks.StepEnded(event)
	a.show() // readers may have the rest of the output, though nothing is reported yet
	a.mu.Unlock()
	a.removeContainers(s, state)
	if reported {
		return true
	}
	a.hooks.BeforeStepReport(ctx, event)
	return a.reportEnd(ctx, s)
}

// removeContainers deletes the writable layers of a step that has ended. They may be large, so the report does not wait.
func (a *Agent) removeContainers(s *step, state *supervisorv1.StepState) {
	if s.dir == "" || len(state.GetStuck()) > 0 || !run.HasContainers(s.dir) {
		return
	}
	a.wg.Go(func() {
		if err := run.RemoveContainers(s.dir); err != nil {
			a.log.Warn("the containers of a step were not removed", "dir", s.dir, "err", err)
		}
	})
}

// reportEnd puts the end of a step that is over into the journal; false if ctx ended before.
func (a *Agent) reportEnd(ctx context.Context, s *step) bool {
	a.diagnose(ctx, s)
	if !a.awaitReader(ctx, s) {
		return false
	}
	report := a.explainEnd(ctx, s)
	id, ok := a.append(ctx, report)
	if !ok {
		return false
	}
	a.fault("journaled")
	if ctx.Err() != nil {
		return false
	}
	if s.dir != "" && !a.cfg.isKeeper() {
		a.records.MarkReported(s.dir)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.reported, s.report = true, id
	s.stages.Mark(steptrace.Reported)
	a.log.Debug("the stages of a step", "step", s.label(), "ms", s.stages)
	a.announce()
	return true
}

// explainEnd returns the report of a step that is over, with all that the node knows of the cause. a.mu is not held.
func (a *Agent) explainEnd(ctx context.Context, s *step) *logv1.TaskReport {
	a.mu.Lock()
	output := a.describeOutput(s)
	a.mu.Unlock()
	found, sight := a.examiner.Examine(ctx, output), a.notices.FindSight(output.Order)

	a.mu.Lock()
	report := s.outcome().Report(a.control.wanted(s))
	end := report.GetStepEnded()
	if end != nil {
		end.FirstFailure, end.FirstError, end.NoticeSight = found.FirstFailure, found.FirstError, sight
	}
	if at := a.attempts.all[s.key]; at != nil && end != nil {
		if s.isFirstStep() {
			end.Publications = at.record.GetPublications()
			end.GraceSignalled = at.noteExitOnNotice() || end.GraceSignalled
		}
		// The controllers may have lost the notice and the step that got its signal, so the script's end has to say it.
		end.GraceSignalled = end.GraceSignalled || a.restore.IsBeforeRollback(s.key) && at.snapshot().WasGraceSignalled()
	}
	prepareErr, lastSave := s.prepareErr, workorder.Find(a.control.desired, s.key).GetLastSave()
	a.mu.Unlock()

	wasNotExecuted := slices.ContainsFunc(end.GetExits(), func(e *apiv1.TaskExit) bool { return e.LaunchError != "" && !e.EndedBySupervisor })
	if s.id == environ.BatchStep && wasNotExecuted { // The agent's directory may have become unusable since the step was prepared.
		if err := a.preparer.CheckScript(output.Dir, output.Order); err != nil {
			a.health.SelfCheck.CheckAfterFailure()
			end.ScriptUnusable, end.Sentence = true, outcome.Clip(err.Error())
		}
	}
	a.dirs.Explain(ctx, output.Order, prepareErr, lastSave, report)
	return report
}

// missing reports the end of a step of which nothing is known here: it never starts. a.mu is held.
func (a *Agent) missing(ctx context.Context, at *attempt, action reconcile.Action) {
	order := proto.Clone(action.Order).(*nodev1.DesiredAttempt)
	order.Steps = []*nodev1.DesiredStep{action.StepOrder}
	s := a.newStep(&nodev1.StepRecord{Order: order, Cookie: a.records.Cookie(order)}, "", false)
	s.setFinal(&supervisorv1.StepState{Phase: supervisorv1.Phase_PHASE_ENDED})
	if action.StepOrder.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING {
		s.final.Sentence = "Node " + a.cfg.Spec.GetName() + " knows nothing of the step: its agent's directory was lost."
		for _, rank := range action.StepOrder.GetRanks() {
			s.final.Tasks = append(s.final.Tasks, &supervisorv1.TaskState{Rank: rank, Ended: true, Exit: &apiv1.TaskExit{
				Signal: 9, EndedBySupervisor: true, LaunchError: s.final.Sentence,
			}})
		}
	}
	s.awaitsDiagnosis = a.needsDiagnosis(s)
	at.steps[s.id] = s
	a.wg.Go(func() { a.reportEnd(ctx, s) })
}
