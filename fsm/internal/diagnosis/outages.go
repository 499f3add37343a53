package diagnosis

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// This file has the rows for a script that has trained and now fails at every start, or whose error says that storage
// or a service is away. The job is retried with growing pauses for hours, where a bug is held within minutes.

const (
	// defaultOutageRetryS outlasts most of a night. Each retry leaves an attempt in the state, about 50 in that time.
	defaultOutageRetryS = 6 * 3600
	// defaultOutageKeepNodesS covers the restart of a service. A large job that releases its nodes may queue for hours.
	defaultOutageKeepNodesS = 1800
	// maxDoublings takes a pause from a tenth of progress_after_s to all of it.
	maxDoublings = 4
	// pausesPerReplacement is how often a node that keeps failing first is replaced, in case it has gone bad meanwhile.
	pausesPerReplacement = 4
)

// IsPause reports whether the diagnosis of a case has the job wait for the end of an outage.
func IsPause(c Case, d *apiv1.Diagnosis) bool { return d.Streak.GetPauses() > c.Streak.GetPauses() }

func (q *inquiry) mayBeOutage() bool {
	return policy.Acts(q.Spec, policy.Outage) && q.looksLikeOutage()
}

// looksLikeOutage is false for a job with its own --stalled-tries, whose owner has said when to give up.
func (q *inquiry) looksLikeOutage() bool {
	isPatient := q.Level >= level.OutlastedOutages && q.Spec.Recovery.StalledTries == 0
	isWaiting := q.streak().Pauses > 0
	hasNoOtherCause := q.isUnexplained() || q.isInferred || isWaiting
	failsToStartAgain := q.HasTrained && q.FailedAtStart && !q.hasOwnError()
	hasSymptoms := failsToStartAgain || q.hasServiceError()
	return isPatient && hasSymptoms && hasNoOtherCause && q.retryTimeLeftS() > 0
}

func (q *inquiry) waitedS() int64 {
	return q.Now.GetSeconds() - cmp.Or(q.streak().FirstPauseTime, q.Now).GetSeconds()
}

func (q *inquiry) retryTimeLeftS() int64 {
	ownS := q.Spec.GetRecovery().GetPolicy().GetLimits().GetOutageRetryS()
	return int64(cmp.Or(ownS, q.Settings.GetOutageRetryS(), defaultOutageRetryS)) - q.waitedS()
}

// nextPauseS is by default 1, 2, 4, 8 and then 10 minutes.
func (q *inquiry) nextPauseS() int64 {
	longestS := int64(q.Settings.GetProgressAfterS())
	firstS := max(1, longestS/10)
	return min(firstS<<min(q.streak().Pauses, maxDoublings), longestS, q.retryTimeLeftS())
}

func (q *inquiry) keepsNodesInNextPause() bool {
	return q.waitedS()+q.nextPauseS() <= int64(cmp.Or(q.Settings.GetOutageKeepNodesS(), defaultOutageKeepNodesS))
}

func (q *inquiry) pauseForOutage() {
	q.DelayS = uint32(q.nextPauseS())
	how := "it fails at every start, as in an outage"
	if q.hasServiceError() {
		how = "it keeps failing with an error of storage or a service"
	}
	q.ActionMessage = fmt.Sprintf("%s, and is retried after %s, for up to %s more",
		how, formatSeconds(q.nextPauseS()), formatSeconds(q.retryTimeLeftS()))
	if q.Action == inPlace && !q.keepsNodesInNextPause() {
		q.Action = requeueFront
		q.ActionMessage += "; other jobs may use its nodes meanwhile"
	}
	s := q.streak()
	s.Pauses++
	s.FirstPauseTime = cmp.Or(s.FirstPauseTime, q.Now)
	if s.Pauses%pausesPerReplacement == 0 && q.isUnexplained() && len(q.suspects()) > 0 && q.permits(policy.SuspectNode) {
		q.BlamedNodes, q.Remedy = q.suspects(), apiv1.Diagnosis_REMEDY_REPLACE_SUSPECT
	}
}

func formatSeconds(s int64) string { return (time.Duration(s) * time.Second).String() }

// noteStart brings a streak up to date with how far the failed run got.
func (q *inquiry) noteStart(s *apiv1.FailureStreak) {
	if q.Level < level.OutlastedOutages || !q.isAutoResumed() || q.isNotTheJobsFailure() {
		return
	}
	if q.FailedAtStart || q.FailedToResume {
		s.LongestStartS = max(s.LongestStartS, uint32(max(0, q.RanS)))
	}
	if isOutageOver := s.Pauses > 0 && !q.FailedAtStart && !q.hasServiceError(); isOutageOver {
		// The job gets back the tries that the outage has used. FirstPauseTime stays, and so bounds how often it does.
		s.Pauses, s.Stalled, s.FailedResumes = 0, 0, 0
	}
}

// mayTryOlder reports whether the job may go back one checkpoint now.
func (q *inquiry) mayTryOlder() bool {
	switch {
	case q.Trial != nil || q.onlyWaitsForService():
		return false
	case !q.mayBeOutage():
		return q.streak().SkippedStep == 0
	case q.ResumedLocally: // Nothing brings a local checkpoint back, so it is given up only when the nodes would be.
		return !q.keepsNodesInNextPause()
	}
	return true // An earlier try may have failed only because of the outage.
}

func (q *inquiry) failsFromNewestAgain() bool {
	isRetrial := q.Trial.GetPhase() == apiv1.CheckpointTrial_PHASE_NEWEST_AGAIN
	return isRetrial && q.isUnexplained() && q.FailedToResume && q.Older != nil
}

func (q *inquiry) skipCheckpointForGood() {
	q.skipCheckpoint()
	q.ActionMessage = fmt.Sprintf("it fails from the checkpoint of step %d but trains from the one before, so it goes back to step %d",
		q.SavedStep, q.Older.Step)
}
