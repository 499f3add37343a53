package sacct

import (
	"fmt"

	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// launchFailureSignal is the signal with which Slurm records a script that could not be started.
const launchFailureSignal = 53

// state is how the line's state is written: who cancelled a job is part of it.
func (l *line) state() string {
	switch {
	case l.Step != nil:
		return l.stepState()
	case l.isResizing:
		return "RESIZING"
	case l.attempt != nil && pastStates[l.attempt.GetFailure()] == 0:
		return "REQUEUED"
	}
	status := l.Job.GetStatus()
	switch status.GetState() {
	case apiv1.JobState_JOB_STATE_CANCELLED:
		if status.GetReason() == apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED { // No user did it.
			return "CANCELLED"
		}
		return fmt.Sprintf("CANCELLED by %d", status.GetCancelledBy())
	case apiv1.JobState_JOB_STATE_CONFIGURING:
		return "RUNNING"
	default:
		return value.StateOf(&apiv1.JobStatus{State: status.GetState(), Suspension: status.GetSuspension()}).Word
	}
}

// stepState follows Slurm, which judges a step by its exit status: any signal makes it CANCELLED, whoever sent it.
func (l *line) stepState() string {
	code, signal := l.exit()
	switch l.Step.GetState() {
	case apiv1.StepState_STEP_STATE_PREPARING, apiv1.StepState_STEP_STATE_RUNNING:
		return "RUNNING"
	case apiv1.StepState_STEP_STATE_COMPLETED:
		return "COMPLETED"
	case apiv1.StepState_STEP_STATE_OUT_OF_MEMORY:
		return "OUT_OF_MEMORY"
	case apiv1.StepState_STEP_STATE_FAILED:
		if code == 0 && signal != 0 {
			return "CANCELLED"
		}
		return "FAILED"
	case apiv1.StepState_STEP_STATE_CANCELLED, apiv1.StepState_STEP_STATE_TIMEOUT:
		if l.hasReachedOwnLimit() {
			return "TIMEOUT"
		}
		scriptCaughtSignal := l.Step.GetId() == record.BatchStep && len(l.Step.GetExits()) > 0 && signal == 0
		if scriptCaughtSignal && code == 0 {
			return "COMPLETED"
		}
		if scriptCaughtSignal {
			return "FAILED"
		}
	}
	return "CANCELLED"
}

// exit is the line's exit code and signal.
func (l *line) exit() (code, signal uint32) {
	status := l.Job.GetStatus()
	if l.Step != nil {
		code, signal = highestExit(l.Step)
		failedWithoutStatus := l.Step.GetState() == apiv1.StepState_STEP_STATE_FAILED && code == 0 && signal == 0
		if failedWithoutStatus && status.GetExitSignal() == launchFailureSignal {
			return 0, launchFailureSignal
		}
		return code, signal
	}
	switch status.GetState() {
	case apiv1.JobState_JOB_STATE_DEADLINE, apiv1.JobState_JOB_STATE_NODE_FAIL:
		return 1, 0
	case apiv1.JobState_JOB_STATE_CANCELLED, apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.JobState_JOB_STATE_PREEMPTED:
		return 0, 0 // Slurm records such a job before its processes end; only its steps show the signal.
	default:
		return status.GetExitCode(), status.GetExitSignal()
	}
}

// hasReachedOwnLimit tells a step that ran out of its own time from one that ended with its job's, which is CANCELLED.
func (l *line) hasReachedOwnLimit() bool {
	limitS := l.Step.GetSpec().GetTimeLimitS()
	isOwn := limitS != 0 && limitS < l.Job.GetStatus().GetTimeLimitS() && l.Step.GetElapsedMs()/1000+1 >= uint64(limitS)
	return isOwn && l.Step.GetState() == apiv1.StepState_STEP_STATE_TIMEOUT
}

// failedNode is the node whose failure ended the line's attempt. As in Slurm, a step has none.
func (l *line) failedNode() string {
	switch {
	case l.Step != nil || l.isResizing:
		return ""
	case l.attempt != nil:
		return l.attempt.GetFaultNode()
	}
	return l.Job.GetStatus().GetFailedNode()
}
