package protection

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// maxAttempts bounds the work for one job. It exceeds the restarts of a job that waits out an outage.
	maxAttempts = 128
	// patienceFactor turns hang_still_s into the time after which a lack of evidence is a no: 35 minutes by default.
	patienceFactor = 10
)

// evidence is what the state has about a job's present code.
type evidence struct {
	view *state.View
	job  *apiv1.Job
	// attempts have started, and are in order from the newest.
	attempts  []*apiv1.Attempt
	ledger    []*apiv1.Checkpoint
	patienceS int64
}

func gatherEvidence(v *state.View, job *apiv1.Job) *evidence {
	e := &evidence{view: v, job: job, ledger: v.Ledger(job.Id)}
	e.patienceS = patienceFactor * silence.RulesOf(job.Spec, v.Settings()).StillS
	for number := job.Status.Attempt; number > job.Status.OldCodeAttempt && len(e.attempts) < maxAttempts; number-- {
		if a := v.Attempt(job.Id, number); a.GetStartTime() != nil {
			e.attempts = append(e.attempts, a)
		}
	}
	return e
}

// askNewest returns the answer of the newest attempt for which judge has one.
func (e *evidence) askNewest(judge func(*apiv1.Attempt) *check) *check {
	for _, a := range e.attempts {
		if c := judge(a); c != nil {
			return c
		}
	}
	return notYetSeen()
}

// findNext returns the attempt that started after a; nil if none has.
func (e *evidence) findNext(a *apiv1.Attempt) *apiv1.Attempt {
	if i := slices.Index(e.attempts, a); i > 0 {
		return e.attempts[i-1]
	}
	return nil
}

// listSaves returns the known saves of an attempt, oldest first. One may be listed twice.
func (e *evidence) listSaves(a *apiv1.Attempt) (saved []*apiv1.ResumePoint) {
	for _, c := range e.ledger {
		if c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && ledger.IsSavedBy(a, c) {
			saved = append(saved, checkpoint.Point(c))
		}
	}
	// The ledger has no local checkpoints, and forgets a save when its path is written again.
	next := e.findNext(a)
	for _, p := range []*apiv1.ResumePoint{a.LocalCheckpoint, next.GetResume(), next.GetLocalResume()} {
		if p.GetSaveTime().GetSeconds() >= a.StartTime.Seconds {
			saved = append(saved, p)
		}
	}
	slices.SortStableFunc(saved, func(p, q *apiv1.ResumePoint) int {
		return cmp.Compare(records.Nanos(p.SaveTime), records.Nanos(q.SaveTime))
	})
	return saved
}

// trainedS returns for how long an attempt has shown progress after a time. Loading and a final export do not count.
func trainedS(a *apiv1.Attempt, after int64) int64 {
	first := cmp.Or(a.Watch.GetFirstSignTime(), a.Progress.GetFirstTime()).GetSeconds()
	last := cmp.Or(a.Watch.GetLastSignTime(), a.Progress.GetLastTime()).GetSeconds()
	return max(0, last-max(first, after)-int64(a.Suspension.GetBeforeMs()/1000))
}

func (e *evidence) totalTrainedS() (total int64) {
	for _, a := range e.attempts {
		total += trainedS(a, 0)
	}
	return total
}

// observedS is like trainedS, but takes the run time of a job that has never shown progress.
func (e *evidence) observedS(a *apiv1.Attempt) int64 {
	if slices.ContainsFunc(e.attempts, hasTrained) {
		return trainedS(a, 0)
	}
	return cmp.Or(a.EndTime, e.view.Now()).Seconds - a.StartTime.Seconds
}

func hasTrained(a *apiv1.Attempt) bool {
	return a.HasSaved || a.Progress != nil || a.LocalCheckpoint != nil
}

func hasWarning(a *apiv1.Attempt, kind apiv1.AttemptWarning_Kind) bool {
	return slices.ContainsFunc(a.Warnings, func(w *apiv1.AttemptWarning) bool { return w.Kind == kind })
}

func (e *evidence) readsOutput() bool {
	if pattern := e.job.Spec.Recovery.GetHang().GetProgressPattern(); pattern != "" {
		return pattern != "none"
	}
	return policy.Applies(e.job.Spec) && (e.job.Spec.Recovery.GroupSize == 0 || policy.IsJudged(e.job.Spec))
}
