package judge

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/diagnosis"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// The attempts in a row in which a trial may fail without getting further. An error that is not plainly its own gets one more.
const (
	triesOfOwnError = 2
	triesOfOther    = 3
)

// inquiry is the facts of an attempt, with what they rest on.
type inquiry struct {
	facts
	*history
	v *state.View
	a *apiv1.Attempt
	// culprit is the first process of the attempt that has ended badly for good; it may be nil.
	culprit *process
	// open has the trainings that have not ended well, apart from the trials in givenUp.
	open, givenUp []training
	closeCalls    []*apiv1.Checkpoint
}

func inquire(v *state.View, a *apiv1.Attempt, heeds func(apiv1.FindingKind) bool) *inquiry {
	q := &inquiry{history: readHistory(v, a, heeds), v: v, a: a}
	q.lastRule = records.LastStartedBefore(v, a).GetVerdict().GetRule()
	q.hasTrained = len(q.trainings) > 0 || scripts.FindLastTrained(v, a) != nil
	for _, t := range keep(q.trainings, training.isOpen) {
		switch bad := t.findUnrepaired(nil); {
		case bad != nil && q.isGivenUp(t, bad):
			q.givenUp = append(q.givenUp, t)
		case bad != nil && bad.attempt == a:
			q.takeEnding(t, bad)
		case t.last().stale >= declared:
			q.takeStale(t)
		default:
			q.takeIdle(t, bad)
		}
	}
	if len(q.latest) == 0 { // A program may obey before its first step.
		idle := &process{attempt: a, step: v.Step(a.JobId, a.Number, state.BatchStep), reached: a.TrainingEnd, until: records.Nanos(v.Now())}
		if idle.cue, _ = findObeyedCue(v, idle, true); idle.cue == byNotice || idle.cue != noCue && len(q.open) > 0 {
			q.wasInterrupted, q.culprit = true, idle
		}
	}
	q.isErrorUnproven = len(q.strays) == 0 && !slices.ContainsFunc(q.listUnexplained(), func(s *apiv1.Step) bool {
		return s.FirstError.GetEndsOutput() || s.Id != state.BatchStep && (s.FirstError != nil || scripts.HasFailed(s))
	})
	q.hasStaleCopy = slices.ContainsFunc(q.trainings, func(t training) bool { return q.keepsStaleCopy(v, t) })
	q.endsInError = len(q.givenUp) == 0 && q.findsLateError()
	q.hasStray = len(q.givenUp) == 0 && len(q.strays) > 0
	if len(q.trainings) == 0 && q.lastRule == strayCrash { // No other process can have been the training.
		q.hasTrained = false
	}
	isFree := func(later *apiv1.Job) bool { return len(later.Spec.Dependencies) == 0 && q.isContinuedBy(later) }
	q.hasSuccessor = q.findSuccessor() != 0 || (q.culprit != nil || q.endsInError || q.hasStray || len(q.open) > 0) &&
		scripts.FindSuccessorSince(v, v.Job(a.JobId), a.StartTime.Seconds, isFree) != 0
	return q
}

func (q *inquiry) declaresSaves() bool {
	return len(q.v.Job(q.a.JobId).Spec.Checkpoint.GetDirectories()) > 0
}

func (q *inquiry) takeEnding(t training, bad *process) {
	q.open, q.culprit = append(q.open, t), cmp.Or(q.culprit, bad)
	switch {
	case bad.hasDiverged():
		q.hasDiverged = true
	case bad.ending.finding == policy.InterruptedRun:
		q.wasInterrupted = true
	case bad.ending.isTorn:
		q.hasTornSave = true
	case (q.history.mayBeRetried(t) || q.lastRule == doubtfulRetry && !t.hasSaved()) && !trainings.HasSweep(q.v, q.a.JobId):
		q.facts.mayBeRetried = true
	default:
		q.hasCrashed = true
	}
}

// takeStale is for a stage that has not been trained anew since it was built on an unfinished one.
func (q *inquiry) takeStale(t training) {
	q.open = append(q.open, t)
	last := t.last()
	if isInUse := func(c *apiv1.Checkpoint) bool { return !ledger.IsRejected(c) }; last.attempt == q.a || slices.ContainsFunc(last.saves, isInUse) {
		q.hasStaleSaves = true
	}
	hasFailed := q.hasError(last) && last.attempt != q.a
	q.hasFailedAtStart = q.hasFailedAtStart || hasFailed
	q.wasSkipped = q.wasSkipped || last.keepsStale && last.attempt == q.a || !q.hasStaleSaves && !hasFailed
}

// takeIdle is for a training that an earlier attempt has left unfinished, and that has shown nothing since.
func (q *inquiry) takeIdle(t training, bad *process) {
	closeCalls := keep(ledger.ListCloseCalls(q.v, q.v.Job(q.a.JobId)), func(c *apiv1.Checkpoint) bool { return slices.Contains(bad.saves, c) })
	hasFailedStep := slices.ContainsFunc(q.listUnexplained(), scripts.HasFailed)
	hasTrainedUnseen := len(q.latest) == 0 && (q.a.FiniteLoss != nil || q.a.LocalCheckpoint.GetAttempt() == q.a.Number)
	lacksItsSrun := bad.step.Id != state.BatchStep && q.v.Step(q.a.JobId, q.a.Number, 0) == nil
	switch {
	case lacksItsSrun && !q.hasError(bad) && !bad.hasDiverged() && !scripts.IsWhole(bad.reached):
		q.wasSkipped = true
	case hasTrainedUnseen || q.history.mayBeRetried(t) && !q.hasError(bad):
		return
	case len(closeCalls) > 0:
		q.hasCloseCall, q.closeCalls = true, append(q.closeCalls, closeCalls...)
	case q.hasError(bad) && !scripts.IsWhole(bad.reached), hasFailedStep && t.hasStepsLeft():
		q.hasFailedAtStart = true
	case bad.hasDiverged():
		q.hasLoadedNaN = true
	case t.hasStepsLeft(), q.mayBeMarkedDone(t, bad) && bad.hasFailed() && !scripts.IsWhole(bad.reached):
		q.wasSkipped = true
	default:
		return
	}
	q.open = append(q.open, t)
}

// mayBeMarkedDone reports whether a marker may have made the script skip a crashed training, and no save shows that
// it had reached its last step.
func (q *inquiry) mayBeMarkedDone(t training, bad *process) bool {
	hasGoneOn := bad.step.Id == state.BatchStep && hasScriptSucceeded(q.v, bad.attempt)
	return q.declaresSaves() && len(q.v.Ledger(q.a.JobId)) == 0 || hasGoneOn && t.highest((*process).savedStep) == 0
}

// isGivenUp reports whether a training is a trial that has failed often enough at the same place.
func (q *inquiry) isGivenUp(t training, bad *process) bool {
	kind := bad.step.FirstError.GetKind()
	mayBeCured := kind == apiv1.ErrorKind_ERROR_KIND_NODE || kind == apiv1.ErrorKind_ERROR_KIND_SERVICE
	isTornInSight := func(c *apiv1.Checkpoint) bool { return isTorn(c) && c.AsidePath == "" }
	hasLoadedBadSave := bad.attempt != q.a && (bad.hasDiverged() || slices.ContainsFunc(bad.saves, isTornInSight))
	endsInError := q.v.Step(q.a.JobId, q.a.Number, state.BatchStep).GetFirstError().GetEndsOutput()
	wasTried := bad.attempt == q.a || len(q.strays) > 0 || endsInError
	before := training(keep(t, func(p *process) bool { return p.precedes(bad) }))
	savesElsewhere := before.hasSaved() && len(bad.directories) > 0 && !before.savesWith(bad)
	mayBeOtherTrial := savesElsewhere && !before.isFollowedBy(bad)
	if !trainings.HasSweep(q.v, q.a.JobId) || bad.ending.finding == policy.InterruptedRun || mayBeCured || hasLoadedBadSave ||
		!wasTried || mayBeOtherTrial {
		return false
	}
	reach := func(p *process) uint64 { return max(p.reached.GetLoggedStep(), p.savedStep()) }
	if bad.hasDiverged() { // Its log and its saves go on until it is killed.
		t = keep(t, (*process).hasDiverged)
		reach = func(p *process) uint64 { return cmp.Or(p.step.Divergence, p.attempt.BadOutput).GetGoodStep() }
	}
	furthest, tries := slices.MaxFunc(t, func(x, y *process) int { return cmp.Compare(reach(x), reach(y)) }), 0
	for number := furthest.attempt.Number; number <= q.a.Number; number++ {
		if a := q.v.Attempt(q.a.JobId, number); a == q.a || a.GetFailure() == records.ClassUserCode || a.GetFailure() == outOfMemory {
			tries++
		}
	}
	if kind == apiv1.ErrorKind_ERROR_KIND_SCRIPT || bad.hasDiverged() {
		return tries >= triesOfOwnError
	}
	return tries >= triesOfOther
}

// listUnexplained returns the steps of the attempt in which no training has failed. A failure in another one is that training's.
func (q *inquiry) listUnexplained() []*apiv1.Step {
	failed := keep(q.latest, (*process).hasFailed)
	return keep(slices.Collect(records.WithoutServices(q.v, q.v.AttemptSteps(q.a.JobId, q.a.Number))), func(s *apiv1.Step) bool {
		return !slices.ContainsFunc(failed, func(p *process) bool { return p.step == s || s.Id == state.BatchStep && haveSameError(s, p.step) })
	})
}

// hasError reports whether something has crashed that may have been the successor of an earlier attempt's process, at its start.
func (q *inquiry) hasError(earlier *process) bool {
	if q.hasRepeatedWell(earlier) {
		return false
	}
	return len(q.strays) > 0 || slices.ContainsFunc(q.listUnexplained(), func(s *apiv1.Step) bool {
		isHarmless := !s.FirstError.GetEndsOutput() && earlier.step.Id != s.Id && haveSameError(s, q.v.Step(s.JobId, earlier.attempt.Number, s.Id))
		return s.FirstError != nil && !isHarmless || wasKilled(s)
	})
}

// hasRepeatedWell reports whether a process was the task of an srun whose exact command has run again, and has exited with 0.
func (q *inquiry) hasRepeatedWell(earlier *process) bool {
	job := q.v.Job(q.a.JobId)
	command := scripts.CommandOf(job, earlier.attempt, earlier.step)
	repeats := keep(slices.Collect(q.v.AttemptSteps(job.Id, q.a.Number)), func(s *apiv1.Step) bool {
		return s.Id != state.BatchStep && slices.Equal(scripts.CommandOf(job, q.a, s), command)
	})
	return earlier.record.GetIsTask() && len(repeats) == 1 && repeats[0].State == apiv1.StepState_STEP_STATE_COMPLETED
}

// haveSameError takes steps that may be nil.
func haveSameError(s, other *apiv1.Step) bool {
	return s.GetFirstError() != nil && s.FirstError.Fingerprint == other.GetFirstError().GetFingerprint()
}

// findsLateError reports whether the output shows an error that no training has followed. Its process may have gone unseen.
func (q *inquiry) findsLateError() bool {
	script, lastStep := q.v.Step(q.a.JobId, q.a.Number, state.BatchStep), records.LastWorkStep(q.v, q.a.JobId, q.a.Number)
	if outlived := keep(slices.Collect(q.v.AttemptSteps(q.a.JobId, q.a.Number)), scripts.IsOutlivedGroup); len(outlived) > 0 {
		// The script's output has the errors of those groups too.
		return script.GetFirstError().GetEndsOutput() && !slices.ContainsFunc(outlived, func(s *apiv1.Step) bool { return haveSameError(s, script) })
	}
	e := cmp.Or(lastStep.GetFirstError(), script.GetFirstError())
	if len(q.latest) == 0 {
		isAtStart := q.v.Now().Seconds-q.a.StartTime.Seconds < int64(q.v.Settings().ProgressAfterS)
		isCrash := e.GetEndsOutput() || scripts.HasFailed(lastStep) && (e != nil || wasKilled(lastStep))
		return isCrash || e != nil && (!q.hasTrained && q.declaresSaves() && isAtStart || scripts.IsShort(q.a.TrainingEnd))
	}
	last := q.latest[len(q.latest)-1]
	hasOwnError := slices.ContainsFunc(q.latest, func(p *process) bool {
		return p.hasFailed() && (p == last || p.step.FirstError.GetFingerprint() == e.GetFingerprint() && p.step != script)
	})
	if e == nil || hasOwnError {
		return false
	}
	mayPrecede := last.reached == nil && last.exit != nil && e == script.GetFirstError() // No step shows where it has begun.
	return !scripts.IsWhole(last.reached) && !mayPrecede || e.EndsOutput && last.exit != nil
}

// findSuccessor returns the job that the script has submitted since its last failure; 0 if there is none.
func (q *inquiry) findSuccessor() uint32 {
	var runningAt, failedAt int64
	if q.culprit != nil && q.culprit.hasFailed() {
		// A job that the script has submitted just before must not pass for a later one, although two clocks tell the times.
		runningAt, failedAt = q.culprit.from+(q.culprit.until-q.culprit.from)/2, q.culprit.until
	} else if failed := diagnosis.FailedStep(q.v, q.a); scripts.HasFailed(failed) {
		failedAt = records.Nanos(failed.EndTime)
	} else {
		return 0
	}
	return scripts.FindSuccessorSince(q.v, q.v.Job(q.a.JobId), failedAt/1e9-scripts.SubmitLeadS, func(later *apiv1.Job) bool {
		return records.Nanos(later.Status.SubmitTime) >= runningAt && q.isContinuedBy(later)
	})
}

// isContinuedBy tells a successor from the next stage, which saves elsewhere, or is another job that waits for a success.
func (q *inquiry) isContinuedBy(later *apiv1.Job) bool {
	own, theirs := q.v.Job(q.a.JobId).Spec, later.Spec
	if ownPlaces, places := own.Checkpoint.GetDirectories(), theirs.Checkpoint.GetDirectories(); len(ownPlaces) > 0 && len(places) > 0 {
		return slices.ContainsFunc(places, func(place string) bool { return slices.Contains(ownPlaces, place) }) || own.ScriptBlob == theirs.ScriptBlob
	}
	needsSuccess := slices.ContainsFunc(theirs.Dependencies, func(d *apiv1.Dependency) bool { return d.Kind == apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK })
	return !needsSuccess || own.ScriptBlob == theirs.ScriptBlob || own.Name == theirs.Name
}
