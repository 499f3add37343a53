package node

import (
	"context"
	"io"
	"time"

	"github.com/muster-hpc/muster/node/container/provision"
	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/internal/runner"
	"github.com/muster-hpc/muster/node/internal/steptrace"
	"github.com/muster-hpc/muster/node/internal/timing"
	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/watch/joblog"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// step is a step as it is here. Fields are guarded by Agent.mu, except those set once.
type step struct {
	// The fields down to runner are set once, but a sweep may clear dir when the step is over.
	id  uint32
	key workorder.Key
	dir string
	// adopted: it was prepared by an earlier life of the agent.
	adopted bool
	runner  *runner.Runner

	record *nodev1.StepRecord
	phase  reconcile.Phase
	// orderedAt is when the agent acted on the order to prepare it, or on the order to start it, on the boot-time clock.
	orderedAt time.Duration
	// observed is the last state of its supervisor; nil before the first.
	observed *supervisorv1.StepState
	// final is how it ended; nil before.
	final *supervisorv1.StepState
	// failed is why it was given up while its supervisor prepared; it goes before what the supervisor says.
	failed *outcome.PrepareError
	// prepareErr is why the agent could not prepare it; nil if its supervisor was launched.
	prepareErr error
	// stop ends its preparation; nil when none is under way.
	stop context.CancelFunc
	// prepareTime is how long its preparation may take after the prolog, and readyBy when that ends. They belong to its goroutine.
	prepareTime time.Duration
	readyBy     time.Time
	// imageProgress is ActualStep.image_progress.
	imageProgress provision.Progress
	// ports keep those of its record until the start.
	ports []io.Closer

	// start is set once its start is ordered, isEnding once its end is.
	start    *supervisorv1.Start
	isEnding bool
	// newLimit is set while its supervisor has an outdated time limit or outdated warnings.
	newLimit bool
	// changedSpec is the job's specification if its policy for signals is no longer that of the record; else nil.
	changedSpec *apiv1.JobSpec

	// failure is that of a task here, for which the step ends on all nodes; nil if there was none.
	failure *nodev1.StepFailure

	// taskEnds are the ends of its tasks that are known before it is over. It is replaced, never changed.
	taskEnds []*apiv1.TaskExit

	// startNS is when its tasks were executed, on the boot-time clock; 0 before.
	startNS   int64
	signalled uint32
	// pmiPort is where its supervisor serves those of the step's other nodes; 0 if it does not.
	pmiPort uint32
	// pmiWidth is that of the PMI tree for which its supervisor is prepared; 0 if it knows only the star.
	pmiWidth uint32
	// alivePort is where its supervisor answers whoever asks whether the step is alive; 0 if it does not.
	alivePort uint32
	limitS    uint32
	// toldLimit is the time limit that its supervisor was told. needs is the version that its plan needs, and needsFor is why.
	toldLimit time.Duration
	needs     uint32
	needsFor  string

	// reported: the end is in the journal, or was; report is the line's number, 0 if another process wrote it.
	reported bool
	report   uint64
	settled  time.Duration
	// wasRead: a client has asked this process for the step.
	wasRead bool
	// bytes is the size of its directory once it is over; 0 before that was looked at.
	bytes int64

	// awaitsDiagnosis is set while the agent looks for a fault of the cluster behind the step's end. faultLine is the journal's line about one.
	awaitsDiagnosis bool
	faultLine       uint64
	// isInputUnfinished: the tasks have got input, but not its end. inputCutAt is when such input was closed, on the boot-time clock.
	isInputUnfinished bool
	inputCutAt        time.Duration

	// redirections has the files to which its processes have sent their errors.
	redirections joblog.Redirections

	stages steptrace.Stages
}

func (a *Agent) newStep(record *nodev1.StepRecord, dir string, isAdopted bool) *step {
	order := record.GetOrder()
	s := &step{
		id: workorder.StepID(order), key: workorder.KeyOf(order), dir: dir, adopted: isAdopted,
		record: record, phase: reconcile.PhasePreparing, signalled: record.GetSignalsBefore(), limitS: order.GetTimeLimitS(),
	}
	s.runner = runner.New(&a.runners, runner.Step{Order: order, Dir: dir, IsAdopted: isAdopted}, stepOwner{a, s})
	return s
}

func (s *step) label() string { return s.key.Label(s.id) }

// isFirstStep reports whether the end of the step ends its attempt.
func (s *step) isFirstStep() bool { return workorder.IsJobsProgram(s.record.GetOrder(), s.id) }

// end orders the step's end. forceAfter is how long beyond the grace time its supervisor may take.
func (s *step) end(request *supervisorv1.Terminate, forceAfter time.Duration) {
	s.isEnding = true
	s.runner.End(request, forceAfter)
}

// setFinal makes the step over.
func (s *step) setFinal(final *supervisorv1.StepState) {
	s.runner.Stop()
	s.closePorts()
	s.final, s.phase = final, reconcile.PhaseEnded
	if final.GetPhase() == supervisorv1.Phase_PHASE_FAILED {
		s.phase = reconcile.PhaseFailed
	}
}

// outcome describes a step that is over.
func (s *step) outcome() outcome.End {
	return outcome.End{Order: s.record.GetOrder(), Dir: s.dir, Final: s.final, Failure: s.failure, IsUnprepared: s.phase == reconcile.PhaseFailed}
}

// resendTiming has the supervisor told the step's time limit and warnings again.
func (s *step) resendTiming() {
	s.newLimit = true
	s.runner.Wake()
}

func (s *step) cancelPrepare() {
	if s.stop != nil {
		s.stop()
	}
}

func (s *step) closePorts() {
	for _, port := range s.ports {
		_ = port.Close() // it never accepted anything
	}
	s.ports = nil
}

// spec returns the step's specification as the agent has recorded it.
func (s *step) spec() *apiv1.StepSpec { return s.record.GetOrder().GetSteps()[0].GetStep().GetSpec() }

// changeLimit remembers the time limits of the attempt and of the step, and lets the supervisor know. a.mu is held.
func (a *Agent) changeLimit(s *step, limitS, ownLimitS uint32) {
	if spec := s.spec(); spec != nil && spec.TimeLimitS != ownLimitS {
		spec.TimeLimitS = ownLimitS
	}
	s.limitS = limitS
	s.record.Order.TimeLimitS = limitS
	a.saveStep(s)
	s.resendTiming()
}

// saveStep writes a step's record again. a.mu is held.
func (a *Agent) saveStep(s *step) {
	if err := agentdir.WriteStep(s.dir, s.record); err != nil {
		a.log.Error("a step's record could not be written", "step", s.label(), "err", err)
	}
}

// noteSuspendedBefore keeps for how long an attempt was suspended before a step of it starts; from then on the supervisor counts. a.mu is held.
func (a *Agent) noteSuspendedBefore(s *step, order *nodev1.DesiredAttempt) {
	if order.GetSuspension().GetBeforeMs() != s.record.GetOrder().GetSuspension().GetBeforeMs() {
		s.record.Order.Suspension = order.GetSuspension()
		a.saveStep(s)
	}
}

// timingOf describes a step for package timing. a.mu is held.
func (a *Agent) timingOf(s *step) timing.Step {
	t := timing.Step{
		Order: s.record.GetOrder(), ChangedSpec: s.changedSpec, LimitS: s.limitS,
		Now: a.boot(), Start: time.Duration(s.startNS), Suspended: s.runner.Suspension().Total,
	}
	if at := a.attempts.all[s.key]; at != nil {
		t.AttemptStart, t.NoticeSignalAt = time.Duration(at.record.GetStartBootNs()), at.notices.SignalAt()
	}
	return t
}

// traceOf describes a step for package steptrace. a.mu is held.
func (a *Agent) traceOf(s *step) steptrace.Step {
	return steptrace.Step{Tracer: a.cfg.Tracer, Node: a.cfg.Spec.GetName(), Order: s.record.GetOrder(), Stages: s.stages}
}
