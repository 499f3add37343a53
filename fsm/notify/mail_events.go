package notify

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/jobmail"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	mailInvalidDepend = apiv1.MailType_MAIL_TYPE_INVALID_DEPEND
	mailBegin         = apiv1.MailType_MAIL_TYPE_BEGIN
	mailEnd           = apiv1.MailType_MAIL_TYPE_END
	mailFail          = apiv1.MailType_MAIL_TYPE_FAIL
	mailRequeue       = apiv1.MailType_MAIL_TYPE_REQUEUE
	mailTimeLimit     = apiv1.MailType_MAIL_TYPE_TIME_LIMIT
	mailArrayTasks    = apiv1.MailType_MAIL_TYPE_ARRAY_TASKS
)

// jobEvents is what one change of a job means for its mail.
type jobEvents struct {
	began, requeued, ended, reachedLimit, invalidDependency, needsPerson bool
	// ran is the attempt that the job had before the change; nil if it had none.
	ran *apiv1.Attempt
}

func wantsMail(job *apiv1.Job, t apiv1.MailType) bool { return slices.Contains(job.Spec.MailTypes, t) }

// noteMailEvents queues the mail about one change of a job.
func noteMailEvents(tx txn.Tx, old, job *apiv1.Job) {
	array := job.Status.ArrayJobId
	if len(old.Spec.MailTypes) > 0 || len(job.Spec.MailTypes) > 0 {
		keepMailTimer(tx, job)
		events := eventsOf(tx.View(), old, job)
		if events.reachedLimit && wantsMail(job, mailTimeLimit) {
			queueMail(tx, mailTimeLimit, job, events.ran, nil)
		}
		if array == 0 || wantsMail(job, mailArrayTasks) {
			mailAboutJob(tx, job, events)
		} else {
			mailAboutArray(tx, job, events)
		}
	}
	// An update may have taken the mail types from the element that ends last.
	if array != 0 && state.Ended(job.Status.State) && tx.State.ArrayUse(array).Active == 0 {
		tx.State.RemoveEntry(state.ArrayMailKey(array))
	}
}

func eventsOf(v *state.View, old, job *apiv1.Job) jobEvents {
	before, after := old.Status, job.Status
	events := jobEvents{
		began:             after.State == jobRunning && before.State != jobRunning,
		needsPerson:       hasNewIntervention(before, after),
		requeued:          after.Restarts > before.Restarts,
		ended:             state.Ended(after.State) && !state.Ended(before.State),
		invalidDependency: after.Reason == apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED && before.Reason != apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED,
	}
	if before.State == jobRunning {
		events.ran = v.Attempt(job.Id, before.Attempt)
	}
	timedOut := events.ran.GetFailure() == apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	events.reachedLimit = timedOut && (events.ended || events.requeued)
	return events
}

func mailAboutJob(tx txn.Tx, job *apiv1.Job, events jobEvents) {
	send := func(t apiv1.MailType, happened bool) {
		if happened && wantsMail(job, t) {
			queueMail(tx, t, job, events.ran, nil)
		}
	}
	send(mailInvalidDepend, events.invalidDependency)
	send(mailBegin, events.began)
	send(mailRequeue, events.requeued)
	send(mailFail, events.needsPerson)
	send(finalMailType(job, isFailure(job.Status.State)), events.ended)
}

// mailAboutArray adds an element's events to its array's summary. Each kind of event is mailed once for the array.
func mailAboutArray(tx txn.Tx, job *apiv1.Job, events jobEvents) {
	if !events.began && !events.requeued && !events.ended && !events.invalidDependency && !events.needsPerson {
		return
	}
	key := state.ArrayMailKey(job.Status.ArrayJobId)
	before := tx.State.Entry(key).GetArrayMail()
	summary := summarizeArray(before, job.Status, events)
	tx.State.PutEntry(&logv1.Entry{Key: key, Revision: tx.Revision, Item: &logv1.Entry_ArrayMail{ArrayMail: summary}})

	send := func(t apiv1.MailType, happened bool) {
		if happened && wantsMail(job, t) {
			queueMail(tx, t, job, events.ran, summary)
		}
	}
	send(mailInvalidDepend, summary.InvalidDependency && !before.GetInvalidDependency())
	send(mailBegin, summary.Began && !before.GetBegan())
	send(mailRequeue, summary.Requeued && !before.GetRequeued())
	if summary.Intervention && !before.GetIntervention() && wantsMail(job, mailFail) {
		queueMail(tx, mailFail, job, events.ran, nil) // about the element, whose reason it gives
	}
	allEnded := events.ended && tx.State.ArrayUse(job.Status.ArrayJobId).Active == 0
	send(finalMailType(job, slices.ContainsFunc(summary.States, isFailure)), allEnded)
}

func summarizeArray(before *logv1.ArrayMail, element *apiv1.JobStatus, events jobEvents) *logv1.ArrayMail {
	summary := &logv1.ArrayMail{}
	if before != nil {
		summary = proto.CloneOf(before)
	}
	summary.Began = summary.Began || events.began
	summary.Requeued = summary.Requeued || events.requeued
	summary.InvalidDependency = summary.InvalidDependency || events.invalidDependency
	summary.Intervention = summary.Intervention || events.needsPerson
	if !events.ended {
		return summary
	}
	if len(summary.States) == 0 || element.ExitCode < summary.MinExitCode {
		summary.MinExitCode = element.ExitCode
	}
	summary.MaxExitCode = max(summary.MaxExitCode, element.ExitCode)
	summary.MaxSignal = max(summary.MaxSignal, element.ExitSignal)
	summary.States = append(summary.States, element.State)
	slices.Sort(summary.States)
	summary.States = slices.Compact(summary.States)
	return summary
}

func isFailure(final apiv1.JobState) bool {
	return final != apiv1.JobState_JOB_STATE_COMPLETED && final != apiv1.JobState_JOB_STATE_CANCELLED
}

// finalMailType chooses the one message about a job's end.
func finalMailType(job *apiv1.Job, failed bool) apiv1.MailType {
	if failed && wantsMail(job, mailFail) {
		return mailFail
	}
	return mailEnd
}

// keepMailTimer gives a job a timer for as long as it runs and wants mail before its time limit. The leader reads the timers
// instead of all running jobs.
func keepMailTimer(tx txn.Tx, job *apiv1.Job) {
	key := state.MailTimerKey(job.Id)
	isTimed := func(t apiv1.MailType) bool { return jobmail.Percent(t) > 0 }
	needsTimer := job.Status.State == jobRunning && !job.Status.Completing && slices.ContainsFunc(job.Spec.MailTypes, isTimed)
	switch timer := tx.State.Entry(key).GetMailTimer(); {
	case needsTimer && timer == nil:
		putMailTimer(tx, &logv1.MailTimer{JobId: job.Id, Attempt: job.Status.Attempt})
	case !needsTimer && timer != nil:
		// There may have been no leader to report the last parts.
		advanceMailTimer(tx, &logv1.MailTimer{JobId: job.Id, Attempt: timer.Attempt, Percent: percentUsed(tx.View(), tx.State.Attempt(job.Id, timer.Attempt))})
		tx.State.RemoveEntry(key)
	}
}

// percentUsed returns the part of its time limit that an attempt, which may be nil, has run for.
func percentUsed(v *state.View, a *apiv1.Attempt) uint32 {
	return uint32(min(100, 100*uint64(runTimeS(v, a))/uint64(max(1, a.GetTimeLimitS()))))
}

// advanceMailTimer queues the mail that has become due since the timer last advanced.
func advanceMailTimer(tx txn.Tx, reported *logv1.MailTimer) {
	timer := tx.State.Entry(state.MailTimerKey(reported.JobId)).GetMailTimer()
	if timer == nil || timer.Attempt != reported.Attempt || reported.Percent <= timer.Percent {
		return
	}
	job := tx.State.Job(timer.JobId)
	for _, t := range slices.Backward(slices.Sorted(slices.Values(job.Spec.MailTypes))) {
		if percent := jobmail.Percent(t); percent > timer.Percent && percent <= reported.Percent {
			queueMail(tx, t, job, tx.State.Attempt(job.Id, timer.Attempt), nil)
		}
	}
	putMailTimer(tx, &logv1.MailTimer{JobId: timer.JobId, Attempt: timer.Attempt, Percent: reported.Percent})
}

func putMailTimer(tx txn.Tx, timer *logv1.MailTimer) {
	tx.State.PutEntry(&logv1.Entry{Key: state.MailTimerKey(timer.JobId), Revision: tx.Revision, Item: &logv1.Entry_MailTimer{MailTimer: timer}})
}
