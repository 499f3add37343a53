package node

import (
	"context"
	"fmt"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// The agent reports the faults of the cluster that it sees, so that the controllers do not take a job's failure for user-code. They
// weigh the evidence; see fsm/infrastructure.go.

const (
	// faultLevel is the feature level from which controllers accept an InfrastructureFault.
	faultLevel = 9
	// inputCutWindow is how soon after its input was closed a step must end for that to be the cause. One that runs on was not
	// waiting for input.
	inputCutWindow = time.Minute
)

// reportsFaults reports whether the controllers accept faults of a step. a.mu is held.
func (a *Agent) reportsFaults(s *step) bool {
	return max(a.control.level, s.record.GetOrder().GetFeatureLevel()) >= faultLevel
}

// reportFault puts a fault into the journal, and returns its line; 0 if there is none. A fault of no particular step is left out while one
// of its kind waits there, so that an outage does not fill the journal. a.mu is not held.
func (a *Agent) reportFault(ctx context.Context, key attemptKey, fault *apiv1.InfrastructureFault) (line uint64) {
	a.mu.Lock()
	at := a.attempts[key]
	if at == nil || at.ended {
		a.mu.Unlock()
		return 0
	}
	fence, line := at.record.GetFence(), at.faultLines[fault.Kind]
	a.mu.Unlock()
	if fault.StepId == nil && a.journal.IsWaiting(line) {
		return line
	}
	fault.Message = clip(fault.Message)
	a.log.Warn("a fault of the cluster affects a job", "job", key.job, "fault", fault.Message)
	line, _ = a.append(ctx, &logv1.TaskReport{JobId: key.job, Fence: fence, Event: &logv1.TaskReport_InfrastructureFault{InfrastructureFault: fault}})
	a.news.Notify()
	a.mu.Lock()
	defer a.mu.Unlock()
	if at.faultLines == nil {
		at.faultLines = map[apiv1.InfrastructureFaultKind]uint64{}
	}
	at.faultLines[fault.Kind] = line
	return line
}

// needsDiagnosis reports whether a step that is over may have ended by a fault of the cluster. a.mu is held.
func (a *Agent) needsDiagnosis(s *step) bool {
	return !s.reported && a.reportsFaults(s) && (a.faultOfStep(s) != nil || len(a.peersToCheck(s)) > 0)
}

// diagnose reports the fault that explains a step's end, if there is one. Until the controllers have it, srun does not learn of the end:
// the script's exit might overtake the report. a.mu is not held.
func (a *Agent) diagnose(ctx context.Context, s *step) {
	a.mu.Lock()
	if !s.awaitsDiagnosis {
		a.mu.Unlock()
		return
	}
	fault, peers := a.faultOfStep(s), a.peersToCheck(s)
	a.mu.Unlock()
	if fault == nil {
		fault = a.checkPaths(ctx, peers)
	}
	var line uint64
	if fault != nil {
		line = a.reportFault(ctx, s.key, fault)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.awaitsDiagnosis, s.faultLine = false, max(s.faultLine, line)
	a.show()
}

// faultOfStep returns the fault on this node that has ended a step, or nil. a.mu is held.
func (a *Agent) faultOfStep(s *step) *apiv1.InfrastructureFault {
	isNotFromSupervisor := s.final.GetPid() == 0 && s.failed == nil && s.prepareErr == nil
	hadTasks := len(s.final.GetTasks()) > 0 && s.final.GetPhase() == supervisorv1.Phase_PHASE_ENDED
	missedStart := s.phase == PhaseFailed && s.start != nil
	wasKilledOnOrder := s.forced && s.end != nil
	switch {
	case isNotFromSupervisor && (hadTasks || missedStart) && !wasKilledOnOrder:
		return &apiv1.InfrastructureFault{
			Kind: apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_TASKS_LOST, StepId: new(s.id),
			Message: fmt.Sprintf("node %s: %s", a.cfg.Spec.GetName(), s.final.GetSentence()),
		}
	case s.inputCutAt != 0 && a.boot()-s.inputCutAt < inputCutWindow:
		return a.inputCutFault(s)
	}
	return nil
}

func (a *Agent) inputCutFault(s *step) *apiv1.InfrastructureFault {
	return &apiv1.InfrastructureFault{
		Kind: apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_INPUT_CUT, StepId: new(s.id),
		Message: fmt.Sprintf("node %s lost contact with srun and closed the tasks' input early; check the network between them", a.cfg.Spec.GetName()),
	}
}

// NoteInputCut is called before a step's input is closed because its launcher is away, and with hadMore if the launcher returns
// with more input.
func (a *Agent) NoteInputCut(ctx context.Context, job, attempt, step uint32, hadMore bool) {
	a.mu.Lock()
	s := a.find(job, attempt, step)
	isReported := s != nil && hadMore && a.reportsFaults(s.step)
	if s != nil && s.isInputUnfinished {
		s.inputCutAt, s.isInputUnfinished = a.boot(), false
	}
	a.mu.Unlock()
	if !isReported {
		return
	}
	line := a.reportFault(ctx, s.key, a.inputCutFault(s.step))
	a.mu.Lock()
	defer a.mu.Unlock()
	s.faultLine = max(s.faultLine, line)
}

// noteInput remembers whether a step has got a part of its input, but not the end. a.mu is not held.
func (a *Agent) noteInput(job, attempt, step uint32, isEnd bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.find(job, attempt, step); s != nil {
		s.isInputUnfinished = !isEnd
	}
}

// reportNoController takes the word of a job's command that no controller has answered it. ErrNoAttempt, ErrNotOwner.
func (a *Agent) reportNoController(uid, job, attempt uint32) error {
	a.mu.Lock()
	var running *step
	for key, at := range a.index.byJob[job] {
		for _, s := range at.steps {
			if key.attempt == attempt && !s.phase.over() && a.reportsFaults(s) {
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
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	a.reportFault(ctx, running.key, &apiv1.InfrastructureFault{
		Kind:    apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NO_CONTROLLER,
		Message: fmt.Sprintf("no controller answered a command on node %s", a.cfg.Spec.GetName()),
	})
	return nil
}
