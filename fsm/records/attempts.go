package records

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// MaxSteps bounds the steps of one attempt, as Slurm does.
const MaxSteps = 40_000

const (
	// MaxExitCode is the highest exit code of a process.
	MaxExitCode = 255
	// MaxJobID is the highest job id that is given out.
	MaxJobID = ^uint32(0) - 1
	// SIGKILL and SIGTERM have the numbers of Linux, on whatever system the state machine runs.
	SIGKILL, SIGTERM = 9, 15
	// LaunchSignal is what Slurm shows as the signal of a job that could not be launched: its own number, beyond the kernel's use of it.
	LaunchSignal = 53
	// BasePriority is the priority of a job whose user asked for nothing: the middle, so that nice values go both ways.
	BasePriority = int64(1) << 31
	// HeldByUser and HeldByOperator are the values of JobStatus.held.
	HeldByUser, HeldByOperator = 1, 2
)

// LastStartedBefore returns nil if no earlier attempt has run.
func LastStartedBefore(v *state.View, a *apiv1.Attempt) *apiv1.Attempt {
	for a = v.Attempt(a.JobId, a.Number-1); a != nil && a.StartTime == nil; {
		a = v.Attempt(a.JobId, a.Number-1)
	}
	return a
}

// RanS is for how many seconds an attempt has run until a time.
func RanS(a *apiv1.Attempt, until *timestamppb.Timestamp) int64 {
	return until.GetSeconds() - a.StartTime.GetSeconds() - suspension.Total(a.Suspension, until.AsTime()).Milliseconds()/1000
}

// FirstStepID returns the step that starts with the attempt and whose end ends it.
func FirstStepID(kind apiv1.JobKind) (uint32, bool) {
	switch kind {
	case apiv1.JobKind_JOB_KIND_BATCH:
		return state.BatchStep, true
	case apiv1.JobKind_JOB_KIND_RUN:
		return 0, true
	default:
		return 0, false
	}
}

// StepSubject names a step in ErrorDetail.subject and in messages.
func StepSubject(job, step uint32) string {
	if step == state.BatchStep {
		return fmt.Sprintf("step %d.batch", job)
	}
	return fmt.Sprintf("step %d.%d", job, step)
}

// WillRunAgain reports whether a job waits, or will once its nodes have confirmed cleanup.
func WillRunAgain(v *state.View, job *apiv1.Job) bool {
	if job.Status.Completing {
		return v.Attempt(job.Id, job.Status.Attempt).GetFinalState() == JobPending
	}
	return job.Status.State == JobPending
}

// StandingReason is the reason of a job that waits for something else than nodes; unspecified if it does not.
func StandingReason(s *apiv1.JobStatus) apiv1.WaitReason {
	switch {
	case s.Held == HeldByOperator:
		return apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN
	case s.Held == HeldByUser:
		return apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER
	case s.Dependency == "":
		return apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	}
	if HasFailedDependency(s) {
		return ReasonNever
	}
	return ReasonDepends
}

// PriorityOf returns the priority by which a job is ordered.
func PriorityOf(spec *apiv1.JobSpec) uint32 {
	if spec.Priority != 0 {
		return spec.Priority
	}
	return uint32(min(max(1, BasePriority-int64(spec.Nice)+int64(spec.SiteFactor)), int64(^uint32(0))-1))
}

// IsElastic reports whether a job may run on a range of node counts.
func IsElastic(job *apiv1.Job) bool { return job.Spec.Recovery.GetElastic() != nil }

// IsShortage reports whether a fault, which may be nil, is a lack of space.
func IsShortage(fault *apiv1.StorageFault) bool { return fault.GetNeededBytes() > 0 }

// FenceDelayOn returns how long after a node's fencing deadline an attempt without automatic recovery self-fences there. It is 0 if
// the attempt never does, which includes that an agent without this ability may have started some of its tasks.
func FenceDelayOn(a *apiv1.Attempt, n *apiv1.Node) time.Duration {
	since := n.GetDelaysFencingSince()
	if since == nil || !Later(a.PlaceTime, since) {
		return 0
	}
	return time.Duration(a.FenceDelayMs) * time.Millisecond
}
