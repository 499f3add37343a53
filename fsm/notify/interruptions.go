package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file follows a job from an interruption until it has recovered. What chats have been told is part of the job's
// status, so a new leader goes on with a crash loop where the old one stopped.
//
// Invariant: a chat's last message about a job says that it has recovered only while that is true.

const (
	// seriesGapS after a recovery, the next interruption has nothing to do with the last. It is also the interval between
	// the messages about a crash loop, and the longest that a job must run to count as recovered.
	seriesGapS = 600
	// blindSteadyS is how long a job that shows no progress must run to count as recovered. Most failed starts take less.
	blindSteadyS = 30
	// loopSteadyS is the least that a job must run to count as recovered from repeated interruptions.
	loopSteadyS = 60
)

// CountInterruption keeps JobStatus.interruptions in step with a change of a job that has not been stored yet.
func CountInterruption(tx txn.Tx, old, job *apiv1.Job) {
	if job.Status.Restarts <= old.Status.Restarts || tx.State.Level() < level.Attention {
		return
	}
	v, now := tx.View(), tx.Now()
	if len(subscribers(v, eventJobRestarted, job.Owner))+len(subscribers(v, eventJobRecovered, job.Owner)) == 0 {
		job.Status.Interruptions = nil
		return
	}
	series := proto.CloneOf(old.Status.Interruptions)
	hadRecovered := series.GetRecoverTime() != nil
	if series == nil || hadRecovered && now.Seconds-series.RecoverTime.Seconds >= seriesGapS {
		series = &apiv1.Interruptions{FirstTime: now, ExpectsProgress: series.GetExpectsProgress()}
	}
	failed := v.Attempt(job.Id, old.Status.Attempt)
	series.Count++
	series.LastTime, series.RecoverTime = now, nil
	series.ExpectsProgress = series.ExpectsProgress || failed.GetProgress() != nil
	switch {
	case series.Count > 1:
		// The job has left a crash loop when it has clearly outlasted the runs of that loop.
		ranS := failed.GetEndTime().GetSeconds() - failed.GetStartTime().GetSeconds()
		series.SteadyS = uint32(min(max(2*ranS, loopSteadyS, int64(series.SteadyS)), seriesGapS))
	case !series.ExpectsProgress:
		series.SteadyS = blindSteadyS
	}
	if series.Count == 1 || hadRecovered || now.Seconds-series.AnnounceTime.Seconds >= seriesGapS {
		series.AnnounceTime, series.AnnouncedCount = now, series.Count
	}
	job.Status.Interruptions = series
}

// FindRecovery returns the interruptions of a job whose attempt has just recovered from them; nil for any other job.
func FindRecovery(tx txn.Tx, a *apiv1.Attempt) *apiv1.Interruptions {
	series := tx.State.Job(a.JobId).Status.Interruptions
	if !isOpen(series) || a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || a.Suspension.GetSince() != nil {
		return nil
	}
	isSteady := tx.Now().Seconds-a.StartTime.Seconds >= int64(series.SteadyS)
	if !isSteady || series.ExpectsProgress && !hasShownProgress(a) {
		return nil
	}
	recovered := proto.CloneOf(series)
	recovered.RecoverTime = tx.Now()
	return recovered
}

func isOpen(series *apiv1.Interruptions) bool { return series != nil && series.RecoverTime == nil }

func hasShownProgress(a *apiv1.Attempt) bool { return a.GetProgress() != nil || a.GetHasSaved() }

// emitRestart tells every webhook of a restart, except the chats that are waiting for the sum of a crash loop.
func emitRestart(tx txn.Tx, old, job *apiv1.Job) {
	series := job.Status.Interruptions
	records := subscribers(tx.View(), eventJobRestarted, job.Owner)
	if series.GetAnnouncedCount() < series.GetCount() {
		records = slices.DeleteFunc(records, func(record *logv1.WebhookRecord) bool { return record.Webhook.Chat })
	}
	emitEventTo(tx, records, eventJobRestarted, func() *apiv1.WebhookEventData {
		return &apiv1.WebhookEventData{Job: describeFailedJob(tx.View(), old, job)}
	})
}

// emitOutcome tells how a job's interruptions have turned out, or that a run has ended before its work was done.
func emitOutcome(tx txn.Tx, old, job *apiv1.Job) {
	before, after := old.Status, job.Status
	hasEnded := state.Ended(after.State) && !state.Ended(before.State)
	switch {
	case isOpen(before.Interruptions) && after.Interruptions.GetRecoverTime() != nil:
		emitWithMessage(tx, eventJobRecovered, job, describeRecovery(tx.State.Attempt(job.Id, after.Attempt)))
	case !hasEnded || after.State == apiv1.JobState_JOB_STATE_CANCELLED:
	case after.State == apiv1.JobState_JOB_STATE_COMPLETED:
		if isOpen(after.Interruptions) {
			emitWithMessage(tx, eventJobRecovered, job, "it has completed")
		}
	case after.Interruptions != nil || len(tx.State.Ledger(job.Id)) > 0:
		emitEvent(tx, eventJobEndedEarly, job.Owner, func() *apiv1.WebhookEventData {
			return &apiv1.WebhookEventData{Job: describeFailedJob(tx.View(), old, job)}
		})
	}
}

func describeRecovery(a *apiv1.Attempt) string {
	switch step := a.GetProgress().GetStep(); {
	case step > 0:
		return fmt.Sprintf("it trains again, at step %d", step)
	case hasShownProgress(a):
		return "it trains again"
	}
	return "it runs again"
}

// describeFailedJob is describeJob with the class and the cause of the end of the job's last attempt.
func describeFailedJob(v *state.View, old, job *apiv1.Job) *apiv1.WebhookJob {
	described := describeJob(v, old, job)
	if v.Level() < level.Attention {
		return described
	}
	a := v.Attempt(job.Id, old.Status.Attempt)
	class, cause := a.GetFailure(), cmp.Or(a.GetDiagnosis().GetCauseMessage(), a.GetEndSentence())
	switch {
	case state.Ended(old.Status.State): // A person has taken the job up again.
		class, cause = apiv1.FailureClass_FAILURE_CLASS_REQUEUED, ""
	case class == apiv1.FailureClass_FAILURE_CLASS_UNSPECIFIED:
		return described
	case class == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION && v.Settings().GetPrivateJobs():
		cause = "" // It names another user's job, and the event also goes to the owner's webhooks.
	}
	described.FailureClass = strings.ToLower(strings.TrimPrefix(apiv1.FailureClass_name[int32(class)], "FAILURE_CLASS_"))
	described.CauseMessage = ShortenText(cause)
	return described
}
