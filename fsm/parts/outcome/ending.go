package outcome

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/runs"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reserve"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Ending says how an attempt ends.
type Ending struct {
	Class     apiv1.FailureClass
	Message   string
	FaultNode uint32 // node number; 0 if none
	Exit      Exit
	// Symptom is the class before a fault of the cluster changed it; unspecified if none did.
	Symptom apiv1.FailureClass
	// UsersFault marks a launch failure that another try cannot cure.
	UsersFault bool
	// Storage marks a storage or name service outage, which the job waits out.
	Storage bool
	// IsOutage marks a launch that an outage of the control plane has delayed. It does not count towards launch_tries.
	IsOutage bool
	// Hold holds the job when it is queued again.
	Hold bool
	// NotBefore is before when the job is not placed again; nil if it need not wait.
	NotBefore *timestamppb.Timestamp
	// At is when it ended, if that is known better than by the state time at which that became known.
	At *timestamppb.Timestamp
	// Failed is the last sign of life of what failed, if that was before the end.
	Failed *timestamppb.Timestamp
	// Survived says that work went on to its end in spite of lost nodes, as its user wished: it is not repeated.
	Survived bool
	// Cancelled says that it was preempted and is not to be requeued.
	Cancelled bool
	// IsRestart marks a requeue that keeps the nodes and the time limit's count.
	IsRestart bool
}

// Exit is a code and a signal.
type Exit struct{ Code, Signal uint32 }

// Revise corrects how an attempt seems to end by what else is known: a divergence, a restore, a fault of the cluster, or a cap.
// It returns the attempt too. Each rule sees the result of those before it.
func (m *Manager) Revise(a *apiv1.Attempt, e Ending) (*apiv1.Attempt, Ending) {
	a, e = m.adoptDivergence(a, e)
	e = m.doubtSuccess(a, m.doubtEnding(a, e))
	a, e = m.doubtWeights(a, e)
	a, e = m.doubtLosses(a, e)
	a, e = m.doubtEvaluation(a, e)
	e = m.weighInfrastructureFaults(a, e)
	e = endAtCap(m.View(), m.Reservations.Book(m.View()), a, e)
	return a, e
}

// IsRequeued is the requeue rule: whether a job is queued again after an attempt that ended like this.
func IsRequeued(spec *apiv1.JobSpec, e Ending) bool {
	switch e.Class {
	case records.ClassHardware, records.ClassControlPlane, records.ClassPreemption:
		return spec.Requeue && !e.Survived && !e.Cancelled
	case records.ClassRequeued:
		return true
	case records.ClassLaunch:
		return !e.UsersFault
	default:
		return false
	}
}

// FinalOutcome returns the final state and reason of a job that is not queued again.
func FinalOutcome(e Ending) (apiv1.JobState, apiv1.WaitReason) {
	switch e.Class {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED:
		return apiv1.JobState_JOB_STATE_COMPLETED, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	case records.ClassHardware, records.ClassControlPlane:
		return apiv1.JobState_JOB_STATE_NODE_FAIL, apiv1.WaitReason_WAIT_REASON_NODE_DOWN
	case records.ClassLaunch:
		return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_JOB_LAUNCH_FAILURE
	case records.ClassPreemption:
		return apiv1.JobState_JOB_STATE_PREEMPTED, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	case apiv1.FailureClass_FAILURE_CLASS_USER_CODE:
		if e.Exit.Code == 0 && e.Exit.Signal != 0 {
			return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_RAISED_SIGNAL
		}
		return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_NON_ZERO_EXIT_CODE
	case apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY:
		return apiv1.JobState_JOB_STATE_OUT_OF_MEMORY, apiv1.WaitReason_WAIT_REASON_OUT_OF_MEMORY
	case apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:
		return apiv1.JobState_JOB_STATE_TIMEOUT, apiv1.WaitReason_WAIT_REASON_TIME_LIMIT
	case apiv1.FailureClass_FAILURE_CLASS_HANG:
		return apiv1.JobState_JOB_STATE_FAILED, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	case apiv1.FailureClass_FAILURE_CLASS_CANCELLED:
		return records.JobCancelled, apiv1.WaitReason_WAIT_REASON_UNSPECIFIED
	default:
		// Requeued jobs do not get here, and clean lets no other class into the log.
		panic("fsm: failure class " + e.Class.String() + " has no outcome")
	}
}

// FaultTime returns when an attempt failed, if that was before its end.
func FaultTime(a *apiv1.Attempt, e Ending) *timestamppb.Timestamp {
	if e.Failed == nil || e.Failed.CheckValid() != nil {
		return nil
	}
	if records.Later(a.PlaceTime, e.Failed) {
		e.Failed = a.PlaceTime
	}
	if !records.Later(e.At, e.Failed) {
		return nil
	}
	return e.Failed
}

// SpareUnstarted makes a node's failure a failed launch for an attempt that has not started. Nothing of it has run, so the job waits
// again even if it may not be repeated. Any other job follows its recovery rules, which may keep its other nodes.
func (m *Manager) SpareUnstarted(a *apiv1.Attempt, e Ending) Ending {
	if m.State.Level() < level.PowerCuts || a.State != records.AttemptPreparing {
		return e
	}
	if e.Class == records.ClassHardware && !m.State.Job(a.JobId).Spec.Requeue {
		e.Class, e.FaultNode = records.ClassLaunch, 0
	}
	e.IsOutage = e.IsOutage || records.IsAboutOutageLoss(m.Command)
	return e
}

// endAtCap turns the time limit of a capped attempt into a preemption, if its job can go on later. Such an end counts
// towards no limit of restarts, and the job waits at its usual priority.
func endAtCap(v *state.View, book *reserve.Book, a *apiv1.Attempt, e Ending) Ending {
	job := v.Job(a.JobId)
	if e.Class != records.ClassTimeLimit || job.Status.Cap == nil || a.StartTime == nil {
		return e
	}
	e.Message = "stopped, because " + job.Status.Cap.Message
	if runs.GoesOnAfterCap(v, book, job, runs.EndOf(a)) {
		e.Class = records.ClassPreemption
	}
	return e
}
