package runs

import (
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// savesPerNotice allows for a save that has just begun when the notice comes.
	savesPerNotice = 2
	// maxNoticeS bounds the effect of a save whose time was measured wrongly.
	maxNoticeS = 24 * 3600
	// measuredAttempts bounds the work of NoticeS, which the planner calls in every pass. A long run has hundreds of attempts.
	measuredAttempts = 16
)

// Continues reports whether a job goes on after it has been stopped for a bound in time.
func Continues(v *state.View, spec *apiv1.JobSpec) bool {
	if v.Level() < level.ContinuedRuns || !policy.Acts(spec, policy.Crash) {
		return false
	}
	return restartsAfter(v, spec, apiv1.FailureClass_FAILURE_CLASS_PREEMPTION)
}

func restartsAfter(v *state.View, spec *apiv1.JobSpec, class apiv1.FailureClass) bool {
	action := diagnosis.RuleFor(spec, v.Settings(), class).Action
	return action != apiv1.RecoveryAction_RECOVERY_ACTION_FAIL && action != apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
}

// LeewayOf says which bounds in time may cut a job's next attempt short.
func LeewayOf(v *state.View, job *apiv1.Job) reservations.Leeway {
	spec := job.Spec
	if !Continues(v, spec) {
		return reservations.Leeway{}
	}
	hasOwnLimit := spec.TimeLimitS != 0 && spec.TimeLimitS != state.Unlimited
	lastsForReservation := spec.Reservation != "" && !hasOwnLimit
	hasDeclaredResume := !spec.Recovery.IsPartitionDefault && len(spec.Checkpoint.GetDirectories()) > 0
	mayBeCapped := lastsForReservation || LastStarted(v, job) != nil
	if !mayBeCapped && !hasDeclaredResume {
		return reservations.Leeway{}
	}
	// A job that started within the lead of its own --signal would save and exit at once, again and again.
	noticeS := max(NoticeS(v, job.Id), spec.WarnSignal.GetLeadS())
	return reservations.Leeway{CrossesMaintenance: true, MayBeCapped: mayBeCapped, NoticeS: noticeS}
}

// NoticeS returns how many seconds a job gets to save before maintenance or a cap: at least as many as a preempted job.
func NoticeS(v *state.View, id uint32) uint32 {
	var attempts []*apiv1.Attempt
	last := v.Job(id).GetStatus().GetAttempt()
	for number := last - min(last, measuredAttempts) + 1; number <= last; number++ {
		if a := v.Attempt(id, number); a != nil {
			attempts = append(attempts, a)
		}
	}
	save := checkpoint.SaveTime(attempts, v.Ledger(id))
	savesS := uint32(min(int64(savesPerNotice*save/time.Second), maxNoticeS))
	return min(max(savesS, v.Settings().GetPreemptGraceS(), 1), maxNoticeS)
}

// LastStarted returns the job's newest attempt that has started; nil if none has.
func LastStarted(v *state.View, job *apiv1.Job) *apiv1.Attempt {
	for number := job.Status.Attempt; number > 0; number-- {
		if a := v.Attempt(job.Id, number); a == nil || a.StartTime != nil {
			return a
		}
	}
	return nil
}

// IsRun reports whether a job has work that a restart would continue.
func IsRun(v *state.View, job *apiv1.Job) bool {
	return policy.Acts(job.Spec, policy.Crash) || hasCheckpoints(v, job)
}

func hasCheckpoints(v *state.View, job *apiv1.Job) bool { return len(v.Ledger(job.Id)) > 0 }
