package protection

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/silence"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file judges whether a job saves: regularly, and at a notice.

const (
	// missedSaves is after how many of their longest intervals a job's saves count as stopped.
	missedSaves = 3
	// maxSavesAtNotice allows for a regular save that was under way. A program with more has simply trained on.
	maxSavesAtNotice = 2
	// maxStepsAfterSave allows for a step that was under way, and for saves that count from 0.
	maxStepsAfterSave = 2
	// readLagS is how long after a save a node may read a line that was printed before it.
	readLagS = 4
	// windDownS is how long after its save a program that is exiting may still show progress.
	windDownS = 10
)

func (e *evidence) checkSaves() *check {
	var unsavedS int64
	limitS := 2 * e.patienceS // Many trainings save once an hour.
	for _, a := range e.attempts {
		saved := e.listSaves(a)
		if len(saved) == 0 && !a.HasSaved {
			unsavedS += e.observedS(a)
			continue
		}
		found := yes("in attempt %d", a.Number)
		if len(saved) > 0 {
			last := saved[len(saved)-1]
			unsavedS += trainedS(a, last.SaveTime.Seconds)
			if last.Step > 0 {
				found = yes("the last is of step %d", last.Step)
			}
		}
		if unsavedS >= max(limitS, missedSaves*longestIntervalS(a, saved)) {
			return no("none in the last %v of training", seconds(unsavedS))
		}
		return found
	}
	if unsavedS >= limitS {
		return no("none in %v", seconds(unsavedS))
	}
	return notYetSeen()
}

// longestIntervalS takes the time before the first save for an interval only if there are few others, because the
// ledger may have forgotten earlier saves.
func longestIntervalS(a *apiv1.Attempt, saved []*apiv1.ResumePoint) (longest int64) {
	before := a.StartTime.Seconds
	if len(saved) > 2*missedSaves {
		before = saved[0].SaveTime.Seconds
	}
	for _, p := range saved {
		longest, before = max(longest, p.SaveTime.Seconds-before), p.SaveTime.Seconds
	}
	return longest
}

func (e *evidence) checkNotice() *check { return e.askNewest(e.judgeNotice) }

func (e *evidence) judgeNotice(a *apiv1.Attempt) *check {
	n := a.Notice
	if n.GetSaved() {
		return yes("attempt %d reported its save", a.Number)
	}
	// The last scan for an attempt's saves is done only when the next attempt starts.
	if !hasEndedAtNotice(a) || e.findNext(a) == nil {
		return nil
	}
	leadS := int64(min(n.LeadS, max(n.GraceS, e.job.Spec.WarnSignal.GetLeadS())))
	deadlineNs := records.Nanos(n.Time) + int64(n.LeadS)*1e9
	signalNs, endNs := deadlineNs-leadS*1e9, records.Nanos(a.EndTime)
	if endNs < signalNs { // It has read the notice file, or ended for another reason.
		return nil
	}
	var steps []uint64
	wasTraining := a.Progress != nil && records.Nanos(a.Progress.FirstTime) <= signalNs
	saved := e.listSaves(a)
	for _, p := range saved {
		isInSameSecond := p.SaveTime.Nanos == 0 && p.SaveTime.Seconds == signalNs/1e9 // Some file systems keep only seconds.
		if records.Nanos(p.SaveTime) < signalNs && !isInSameSecond {
			wasTraining = true
		} else if !slices.Contains(steps, p.Step) {
			steps = append(steps, p.Step)
		}
	}
	hasRunOn := endNs >= deadlineNs || len(steps) > maxSavesAtNotice
	switch {
	case len(steps) > 0 && !hasRunOn:
		return e.judgeExit(a, saved[len(saved)-1], (endNs-signalNs)/1e9+1)
	case !wasTraining: // A program that still loads has no handler, and nothing to save.
		return nil
	case hasRunOn:
		return no("attempt %d ran on in its grace period of %v", a.Number, seconds(leadS))
	case len(e.ledger) == 0: // It may have saved where Muster does not look.
		return nil
	}
	return no("attempt %d exited without a save", a.Number)
}

// judgeExit is for an attempt that has saved and ended in its grace period. If it trained on in between, the save was a
// regular one, and something else has ended it. A higher step alone does not show that, because saves may count epochs.
func (e *evidence) judgeExit(a *apiv1.Attempt, last *apiv1.ResumePoint, tookS int64) *check {
	var trainedOnS int64
	// An older sign may be the save itself, which is dated back by at most one scan when it is found.
	lastScan := a.EndTime.Seconds - silence.ScanIntervalS(e.job.Spec, e.view.Settings())
	if a.Watch.GetLastSignTime().GetSeconds() > lastScan {
		trainedOnS = trainedS(a, last.SaveTime.Seconds)
	}
	hasSteps := a.FirstTrainingStep > 0 && last.Step > 0
	switch {
	case hasSteps && a.Watch.GetStep() > last.Step+maxStepsAfterSave && trainedOnS > readLagS:
		return no("attempt %d ran on in its grace period, beyond its save of step %d", a.Number, last.Step)
	case !hasSteps && trainedOnS > windDownS: // It may also have flushed older lines at its exit.
		return nil
	}
	return yes("attempt %d saved and exited within %v", a.Number, seconds(tookS))
}

// hasEndedAtNotice reports whether an attempt had time to save, and nothing else has cut that time short.
func hasEndedAtNotice(a *apiv1.Attempt) bool {
	isOrderly := a.Failure == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION || a.Failure == apiv1.FailureClass_FAILURE_CLASS_REQUEUED
	return isOrderly && a.Notice.GetGraceS() > 0 && a.Notice.WithdrawTime == nil
}
