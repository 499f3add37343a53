package node

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/internal/runner"
	"github.com/muster-hpc/muster/node/internal/steptrace"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/run"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// This file connects a step to its runner.

// follow returns when a step is over and reported, or ctx has ended. handle is nil if the step is adopted.
func (a *Agent) follow(ctx context.Context, s *step, handle *run.Handle) {
	a.mu.Lock()
	watched := a.describeOutput(s)
	a.mu.Unlock()
	watchCtx, stop := context.WithCancel(ctx)
	defer stop()
	processes := func() map[uint32][]int { return usage.ListProcesses(a.runningSteps(s.key.Job, &s.id)) }
	a.wg.Go(func() { a.examiner.WatchRedirections(watchCtx, watched, processes) })
	s.runner.Follow(ctx, handle, a.timeouts.ping, a.timeouts.stuckAfter)
}

// stepOwner is the runner.Owner of a step. Each method takes Agent.mu.
type stepOwner struct {
	agent *Agent
	step  *step
}

func (o stepOwner) Phase() reconcile.Phase {
	o.agent.mu.Lock()
	defer o.agent.mu.Unlock()
	return o.step.phase
}

func (o stepOwner) Observe(state *supervisorv1.StepState) (isFinal bool) {
	a, s := o.agent, o.step
	a.mu.Lock()
	defer a.mu.Unlock()
	was := s.phase
	s.observed = state
	s.startNS, s.pmiPort, s.alivePort = state.GetStartBootNs(), state.GetPmiPort(), state.GetAlivePort()
	s.pmiWidth = state.GetPmiWidth()
	s.signalled = max(s.signalled, state.GetSignalsDelivered())
	switch state.GetPhase() {
	case supervisorv1.Phase_PHASE_PREPARED:
		switch {
		case s.phase != reconcile.PhasePreparing:
		case state.GetVersion() < s.needs:
			a.abortPrepare(s, fmt.Sprintf("the program %s is of version %d, which does not know %s (version %d does): install that of this agent",
				a.cfg.Supervisor, state.GetVersion(), s.needsFor, s.needs))
		default:
			s.phase = reconcile.PhasePrepared
			s.stages.Mark(steptrace.Prepared)
			a.traceOf(s).RecordPrepare("")
		}
	case supervisorv1.Phase_PHASE_RUNNING:
		s.phase = reconcile.PhaseRunning
		if !s.stages.Has(steptrace.Started) {
			s.stages.Mark(steptrace.Started)
			a.traceOf(s).RecordExec(outcome.FindLaunchError(outcome.ListEnds(state)))
		}
		if s.phase != was { // Its timing was worked out when nobody knew when it would start.
			t := a.timingOf(s)
			if limit, _ := t.Limit(); (limit-s.toldLimit).Abs() >= limitSlack || t.WarningOfNotice() != nil {
				s.resendTiming()
			}
		}
	case supervisorv1.Phase_PHASE_ENDED, supervisorv1.Phase_PHASE_FAILED:
		s.stages.Mark(steptrace.Ended)
		return true
	case supervisorv1.Phase_PHASE_UNSPECIFIED:
		a.announce() // It has opened further files.
	case supervisorv1.Phase_PHASE_ENDING:
	}
	ends := outcome.ListEnds(state)
	more := len(ends) > len(s.taskEnds)
	s.taskEnds = ends
	if (more || state.GetFailure() != "") && s.failure == nil && !s.isEnding {
		if s.failure = outcome.FindFailure(a.cfg.Spec.GetName(), s.record.GetOrder(), state); s.failure != nil {
			a.announce() // the controllers end it on the other nodes
			return false
		}
	}
	switch {
	case s.phase != was && s.phase == reconcile.PhasePrepared:
		a.announce()
	case s.phase != was:
		a.touch()
	case more:
		a.show() // the controllers learn of the step's end only
	}
	return false
}

// TakeDue checks the lease once more before a start.
func (o stepOwner) TakeDue() (due runner.Due) {
	a, s := o.agent, o.step
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case s.isEnding:
		s.closePorts()
	case s.phase != reconcile.PhaseStarting:
	case a.lease.State().IsValid:
		s.closePorts()
		s.stages.Mark(steptrace.Start)
		due.Start = s.start
	default:
		s.phase = reconcile.PhasePrepared // the lease ended meanwhile; the next grant tries again
	}
	due.Limit, due.Warnings = a.timingOf(s).Limit()
	if due.IsNewTiming = s.newLimit && s.startNS != 0; due.IsNewTiming {
		s.newLimit, s.toldLimit = false, due.Limit
	}
	return due
}

// NoteStartFailed lets the start be ordered again at the next change, which a grant or the next Sync brings.
func (o stepOwner) NoteStartFailed() {
	o.agent.mu.Lock()
	defer o.agent.mu.Unlock()
	if o.step.phase == reconcile.PhaseStarting {
		o.step.phase = reconcile.PhasePrepared
	}
}

func (o stepOwner) NoteSuspension() {
	a, s := o.agent, o.step
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timingOf(s).WarningOfNotice() != nil { // The notice's time did not stand still.
		s.resendTiming()
	}
	a.work.Notify()
}

func (o stepOwner) Finish(ctx context.Context, state *supervisorv1.StepState) bool {
	return o.agent.finish(ctx, o.step, state)
}

// Discard has the step prepared again if it is still wanted.
func (o stepOwner) Discard() {
	a, s := o.agent, o.step
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.attempts.all[s.key]; at != nil {
		delete(at.steps, s.id)
	}
	a.touch()
}
