package notice

import (
	"syscall"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// graceBegin is when the grace period of a notice begins, by the controllers' clock.
func graceBegin(n *apiv1.Notice) time.Time {
	return End(n).Add(-time.Duration(n.GetGraceS()) * time.Second)
}

// untilGrace is the time until the grace period begins. One that begins with its notice does not depend on the node's clock.
func untilGrace(n *apiv1.Notice, now time.Time) time.Duration {
	if n.GetGraceS() == n.GetLeadS() {
		return 0
	}
	return max(0, graceBegin(n).Sub(now))
}

// InGrace reports whether a job has been given time to save, and has not said that it is done. n may be nil.
func InGrace(n *apiv1.Notice, now time.Time) bool {
	return n.GetGraceS() > 0 && !n.GetSaved() && untilGrace(n, now) == 0
}

// Grace returns what the supervisor of a step is told of a notice. Without a notice, or one that has no grace period, that is a withdrawal.
// batch says that the step is the job's batch script.
func Grace(n *apiv1.Notice, job *apiv1.JobSpec, step *apiv1.Step, batch bool, now time.Time) *supervisorv1.Grace {
	if n.GetGraceS() == 0 {
		return &supervisorv1.Grace{}
	}
	begins := untilGrace(n, now)
	grace := &supervisorv1.Grace{
		Id:         n.GetTime().AsTime().UnixNano(),
		BeginsInMs: uint64(begins.Milliseconds()),
		// The full length, whatever the node's clock says: the controllers end the job, not the supervisor.
		EndsInMs: uint64(begins.Milliseconds()) + uint64(n.GetGraceS())*1000,
	}
	if !batch && step.GetCreateTime().AsTime().After(graceBegin(n)) {
		return grace // The job began this step in order to save.
	}
	grace.Preempted = isPreemption(n)
	grace.IsOwnEnd = n.Cause == apiv1.NoticeCause_NOTICE_CAUSE_RESTART || n.Cause == apiv1.NoticeCause_NOTICE_CAUSE_TIME_LIMIT
	if !batch {
		chooseSignal(grace, n, job.GetWarnSignal())
	} else if policy.Acts(job, policy.Notice) && !job.GetWarnSignal().GetBatchOnly() {
		chooseSignal(grace, n, job.GetWarnSignal())
		grace.SignalsScript = grace.Signal != supervisorv1.GraceSignal_GRACE_SIGNAL_UNSPECIFIED
		grace.Signal = supervisorv1.GraceSignal_GRACE_SIGNAL_UNSPECIFIED
	}
	return grace
}

// scriptsHeadStartS is how long after the signal of a batch script its steps get SIGTERM, perhaps on other nodes.
const scriptsHeadStartS = 2

// chooseSignal says whether and when a step gets SIGTERM. A job that is told in another way (its own --signal, the early
// notice of a drain) may be saving already, and must not die of a signal that it does not handle. A handler is no proof
// that SIGTERM is harmless either: Lightning saves on SIGUSR1, and stops without a save on SIGTERM.
func chooseSignal(grace *supervisorv1.Grace, n *apiv1.Notice, own *apiv1.WarnSignal) {
	switch {
	case isPreemption(n) && (own == nil || termsSteps(own)):
		grace.Signal = supervisorv1.GraceSignal_GRACE_SIGNAL_ALWAYS
	case termsSteps(own): // The job has chosen when it gets SIGTERM.
	case own == nil || own.Signal == uint32(syscall.SIGTERM):
		grace.Signal = supervisorv1.GraceSignal_GRACE_SIGNAL_IF_HANDLED
	default: // A supervisor of release 0.10 ignores OwnSignal, and goes by Signal alone.
		grace.Signal, grace.OwnSignal = supervisorv1.GraceSignal_GRACE_SIGNAL_IF_HANDLED, own.Signal
	}
	if own.GetBatchOnly() {
		untilOwnS := n.GraceS - min(own.LeadS, n.GraceS)
		grace.SignalDelayMs = uint64(untilOwnS+scriptsHeadStartS) * 1000
	}
}

// ReplacesOwnSignal reports whether the SIGTERM of a notice's grace period is the job's --signal. A second SIGTERM would interrupt the save.
func ReplacesOwnSignal(n *apiv1.Notice, own *apiv1.WarnSignal) bool {
	return n.GetGraceS() > 0 && isPreemption(n) && termsSteps(own)
}

func isPreemption(n *apiv1.Notice) bool {
	return n.GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION
}

// termsSteps reports whether a job's --signal sends SIGTERM to its steps.
func termsSteps(own *apiv1.WarnSignal) bool {
	return own.GetSignal() == uint32(syscall.SIGTERM) && !own.GetBatchOnly()
}

// LetsSave reports whether the processes of an attempt that ended for such a reason were healthy, and may have something to save. After a
// failure they have not, and the restart waits for them.
func LetsSave(class apiv1.FailureClass) bool {
	switch class {
	case apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED, apiv1.FailureClass_FAILURE_CLASS_CANCELLED, apiv1.FailureClass_FAILURE_CLASS_PREEMPTION,
		apiv1.FailureClass_FAILURE_CLASS_REQUEUED, apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT:
		return true
	default:
		return false
	}
}
