package node

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/reconcile"
	"github.com/muster-hpc/muster/node/watch/faults"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// This file connects package faults.

// inputCutWindow is how soon after its input was closed a step must end for that to be the cause. One that runs on was not
// waiting for input.
const inputCutWindow = time.Minute

func newFaultReporter(a *Agent) *faults.Reporter {
	return faults.New(faults.Config{
		Node: a.cfg.Spec.GetName(), Peers: a.peerBook, Orders: a.desired,
		Append: a.append, IsWaiting: a.journal.IsWaiting, Sync: a.news.Notify, Now: a.boot, Log: a.log,
		IsWanted: func(key workorder.Key) bool {
			a.mu.Lock()
			defer a.mu.Unlock()
			at := a.attempts.all[key]
			return at != nil && !at.ended
		},
	})
}

// needsDiagnosis reports whether a step that is over may have ended by a fault of the cluster. a.mu is held.
func (a *Agent) needsDiagnosis(s *step) bool {
	peers := a.faults.PeersToCheck(workorder.Find(a.control.desired, s.key), s.id, s.final)
	return !s.reported && (len(peers) > 0 || s.findFault(a.cfg.Spec.GetName(), a.boot()) != nil)
}

// diagnose reports the fault that explains a step's end, if there is one. Until the controllers have it, srun does not learn of the end:
// the script's exit might overtake the report. a.mu is not held.
func (a *Agent) diagnose(ctx context.Context, s *step) {
	a.mu.Lock()
	if !s.awaitsDiagnosis {
		a.mu.Unlock()
		return
	}
	fault := s.findFault(a.cfg.Spec.GetName(), a.boot())
	peers := a.faults.PeersToCheck(workorder.Find(a.control.desired, s.key), s.id, s.final)
	a.mu.Unlock()
	if fault == nil {
		fault = a.faults.CheckPaths(ctx, peers)
	}
	var line uint64
	if fault != nil {
		line = a.faults.Report(ctx, s.key, fault)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.awaitsDiagnosis, s.faultLine = false, max(s.faultLine, line)
	a.show()
}

// NoteInputCut is called before a step's input is closed because its launcher is away, and with hadMore if the launcher returns
// with more input.
func (a *Agent) NoteInputCut(ctx context.Context, job, attempt, step uint32, hadMore bool) {
	a.mu.Lock()
	s := a.attempts.find(job, attempt, step)
	isReported := s != nil && hadMore
	if s != nil && s.isInputUnfinished {
		s.inputCutAt, s.isInputUnfinished = a.boot(), false
	}
	a.mu.Unlock()
	if !isReported {
		return
	}
	line := a.faults.Report(ctx, s.key, faults.InputCut(a.cfg.Spec.GetName(), s.id))
	a.mu.Lock()
	defer a.mu.Unlock()
	s.faultLine = max(s.faultLine, line)
}

// noteInput remembers whether a step has got a part of its input, but not the end. a.mu is not held.
func (a *Agent) noteInput(job, attempt, step uint32, isEnd bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.attempts.find(job, attempt, step); s != nil {
		s.isInputUnfinished = !isEnd
	}
}

// reportNoController takes the word of a job's command that no controller has answered it. ErrNoAttempt, ErrNotOwner.
func (a *Agent) reportNoController(uid, job, attempt uint32) error {
	a.mu.Lock()
	var running *step
	for key, at := range a.attempts.byJob[job] {
		for _, s := range at.steps {
			if key.Attempt == attempt && !s.phase.IsOver() {
				running = s
			}
		}
	}
	isOwner := running != nil && running.record.GetOrder().GetJob().GetOwner().GetUid() == uid
	a.mu.Unlock()
	switch {
	case running == nil:
		return ErrNoAttempt
	case !isOwner:
		return ErrNotOwner
	}
	ctx, cancel := context.WithTimeout(context.Background(), faultTimeout)
	defer cancel()
	a.faults.Report(ctx, running.key, faults.NoController(a.cfg.Spec.GetName()))
	return nil
}

// findFault returns the fault on this node that has ended a step, or nil. Agent.mu is held.
func (s *step) findFault(node string, now time.Duration) *apiv1.InfrastructureFault {
	isNotFromSupervisor := s.final.GetPid() == 0 && s.failed == nil && s.prepareErr == nil
	hadTasks := len(s.final.GetTasks()) > 0 && s.final.GetPhase() == supervisorv1.Phase_PHASE_ENDED
	missedStart := s.phase == reconcile.PhaseFailed && s.start != nil
	wasKilledOnOrder := s.runner.WasForced() && s.isEnding
	switch {
	case isNotFromSupervisor && (hadTasks || missedStart) && !wasKilledOnOrder:
		return faults.TasksLost(node, s.id, s.final.GetSentence())
	case s.inputCutAt != 0 && now-s.inputCutAt < inputCutWindow:
		return faults.InputCut(node, s.id)
	}
	return nil
}
