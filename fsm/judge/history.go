package judge

import (
	"cmp"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// training is the processes that have worked on one model, by their starts.
type training []*process

// history is the trainings of a job, in the order in which they first ran.
type history struct {
	trainings []training
	// latest are the processes of the attempt that is judged, and strays its stray crashes.
	latest, strays []*process
	earlierStrays  []*process
	// all has the processes of all attempts, and copies those of them that belong to no training.
	all, copies []*process
}

// readHistory goes back to the last time that a person has vouched for the job's state. An ending counts only if heeds says so.
func readHistory(v *state.View, latest *apiv1.Attempt, heeds func(apiv1.FindingKind) bool) *history {
	job, attempts := v.Job(latest.JobId), []*apiv1.Attempt{latest}
	for a := v.Attempt(job.Id, latest.Number-1); a != nil && len(attempts) < scripts.MaxEarlierAttempts; a = v.Attempt(job.Id, a.Number-1) {
		isRolledBack, wasNotJudged := a.Restart != nil && a.Restart.FromStep != nil, a.StartTime != nil && a.Verdict == nil
		if a.LackedCheckpoint || isRolledBack || wasNotJudged || a.Number <= job.Status.OldCodeAttempt || a.FinalState == records.JobCompleted {
			break
		}
		if a.StartTime != nil {
			attempts = append(attempts, a)
		}
	}
	h := &history{}
	for _, a := range attempts {
		h.all = append(h.all, listProcesses(v, a)...)
	}
	for _, a := range slices.Backward(attempts) {
		h.latest = keep(h.all, func(p *process) bool { return p.attempt == a })
		judgeEndings(v, a, h.latest, heeds)
		h.earlierStrays, h.strays = append(h.earlierStrays, h.strays...), listStrays(v, a, h.latest)
		h.copies = append(h.copies, keep(h.latest, func(p *process) bool {
			mayBeSound := p.ending.grade <= inferred && !p.ending.isTorn // Its script may have failed for another process.
			return p.isMirror(h.latest) || mayBeSound && p.isCopy(h.latest) && !h.takesUpAlone(p)
		})...)
		h.latest = keep(h.latest, func(p *process) bool { return !slices.Contains(h.copies, p) })
		for _, p := range h.latest {
			h.add(v, p)
		}
	}
	if job.Spec.Recovery.Trainings == apiv1.Trainings_TRAININGS_STAGES {
		h.markStale()
	}
	return h
}

func judgeEndings(v *state.View, a *apiv1.Attempt, all []*process, heeds func(apiv1.FindingKind) bool) {
	var culprits []*process
	if a.BadOutput != nil {
		culprits = findCulprits(a, all)
	}
	for i, p := range all {
		if p.until == never {
			continue
		}
		isLast := i == len(all)-1
		f := describeEnding(v, p, isLast)
		isProven := p.step.Divergence != nil || slices.Contains(culprits, p)
		f.hasDiverged = isProven || isLast && heeds(policy.NaNLoss) && p.endsInNaN(v.Job(a.JobId).Spec)
		if e := judgeEnding(f); isProven || heeds(e.finding) {
			p.ending = e
		}
	}
}

// add gives a process to the first training that passes one of the tests, in their order.
func (h *history) add(v *state.View, p *process) {
	isUntaken := func(t training) bool { return t.last().attempt != p.attempt }
	mayGoOn := func(t training) bool { return isUntaken(t) && t.isOpen() && !h.mayBeAnother(t, p) }
	for _, isOwn := range []func(training) bool{
		func(t training) bool { return t.savesWith(p) },
		func(t training) bool { return h.hasReplica(t, p) },
		func(t training) bool { return t.hasSaved() && (t.isRetriedBy(p) || mayGoOn(t) && t.isFollowedBy(p)) },
		func(t training) bool { return t.isRetriedBy(p) },
		func(t training) bool { return isUntaken(t) && len(p.directories) == 0 && t.isFollowedBy(p) },
		// A restarted script comes to its first unfinished training, which may save in a new directory at each start.
		func(t training) bool { return mayGoOn(t) && (!h.mayBeRetried(t) || h.hasShownAll(v, t, p)) },
	} {
		if at := slices.IndexFunc(h.trainings, isOwn); at >= 0 {
			h.trainings[at] = append(h.trainings[at], p)
			return
		}
	}
	if !h.addAfterStray(v, p) {
		h.trainings = append(h.trainings, training{p})
	}
}

// mayBeAnother reports whether something speaks against a process being the one that goes on with an unfinished training.
func (h *history) mayBeAnother(t training, p *process) bool {
	if !t.isFollowedBy(p) && h.findStrayBefore(t, p) != nil && p != h.latest[len(h.latest)-1] {
		return true
	}
	isPassed := func(later training) bool { // The script has come to a later training already, or does so now.
		mayResume := later.isOpen() && later.highest((*process).savedStep) > 0 && later.isFollowedBy(p)
		hasCome := later.last().attempt == p.attempt && later.last().precedes(p) || mayResume
		return later[0].attempt != p.attempt && t.last().precedes(later[0]) && hasCome
	}
	if slices.ContainsFunc(h.trainings, isPassed) {
		return true
	}
	if !t.hasSaved() || len(p.directories) == 0 {
		return false
	}
	keepsDirectory := slices.ContainsFunc(h.all, func(later *process) bool { return p.precedes(later) && t.savesWith(later) })
	return keepsDirectory || p.followsFailure && h.followsStray(p) || (p.followsFailure || t.mayBeIdle()) && !t.isFollowedBy(p)
}

// mayBeRetried reports whether nothing tells if what followed a training's crash in its attempt was a retry or the next stage.
// A restart does: only a training of its own then has anything left to do.
func (h *history) mayBeRetried(t training) bool {
	return slices.ContainsFunc(h.trainings, func(next training) bool {
		isNext := next[0].attempt == t.last().attempt && t.last().precedes(next[0])
		mayGoOn := t.isFollowedBy(next[0]) && !areDifferent(t.total(), next.total())
		return isNext && t.last().ending.finding == policy.FailedStep && (!t.hasSaved() || mayGoOn)
	})
}

// hasShownAll reports whether a process cannot be a later stage than those that followed a training's crash.
func (h *history) hasShownAll(v *state.View, t training, p *process) bool {
	precedesKnown := slices.ContainsFunc(h.latest, func(later *process) bool {
		return p.precedes(later) && slices.ContainsFunc(h.trainings, func(known training) bool { return known.savesWith(later) })
	})
	awaitsLater := slices.ContainsFunc(h.trainings, func(known training) bool {
		return t.last().precedes(known[0]) && known.last().attempt != p.attempt && known.isOpen() && p != h.latest[len(h.latest)-1]
	})
	return precedesKnown || awaitsLater || hasScriptSucceeded(v, t.last().attempt)
}

func hasScriptSucceeded(v *state.View, a *apiv1.Attempt) bool {
	return v.Step(a.JobId, a.Number, state.BatchStep).GetState() == apiv1.StepState_STEP_STATE_COMPLETED
}

func areDifferent(total, other uint64) bool { return total != 0 && other != 0 && total != other }

func (t training) last() *process { return t[len(t)-1] }

func (t training) hasSaved() bool {
	return slices.ContainsFunc(t, func(p *process) bool { return len(p.directories) > 0 })
}

func (t training) savesWith(p *process) bool {
	return slices.ContainsFunc(t, func(own *process) bool {
		return slices.ContainsFunc(own.directories, func(d uint64) bool { return slices.Contains(p.directories, d) })
	})
}

func (t training) highest(of func(*process) uint64) (most uint64) {
	for _, p := range t {
		most = max(most, of(p))
	}
	return most
}

func (t training) total() uint64 {
	return t.highest(func(p *process) uint64 { return p.reached.GetTotalSteps() })
}

// isFollowedBy reports whether a process has taken up the training's steps, instead of beginning anew.
func (t training) isFollowedBy(p *process) bool {
	saved := t.highest(func(own *process) uint64 { // What a verdict has set aside since must not change this answer.
		if len(own.saves) == 0 || own.ending.isBad() {
			return own.savedStep()
		}
		return own.saves[len(own.saves)-1].Step
	})
	if p.reached == nil && len(p.saves) > 0 {
		return saved > 0 && p.saves[0].Step > saved
	}
	logged := t.highest(func(own *process) uint64 { return own.reached.GetLoggedStep() })
	leapsAhead := logged > t[0].first && p.first > max(logged, saved)+logged-t[0].first // No interval between lines is as long.
	savesCountSamples := saved > 2*logged
	return t[0].first > 0 && p.first > t[0].first && (p.first > saved || savesCountSamples) && !leapsAhead
}

// isRetriedBy is for a process that shares no directory with the training.
func (t training) isRetriedBy(p *process) bool {
	role, before := p.step.Spec.Role, t.last().step
	hasLostStep := before != p.step && before.State != apiv1.StepState_STEP_STATE_COMPLETED
	isRestartedRole := role != nil && before.Spec.Role != nil && *role == *before.Spec.Role && hasLostStep
	mayBeUnseen := len(p.directories) == 0 && p.first > t.highest((*process).savedStep) // Saves that count samples prove nothing.
	hasSameTotal := t.total() == p.reached.GetTotalSteps() && (t.total() > 0 || mayBeUnseen || !t.hasSaved())
	return t.isOpen() && t.last().precedes(p) && (isRestartedRole || t.isFollowedBy(p) && hasSameTotal)
}

// findUnrepaired returns a process that has ended badly, and that none has gone on from; nil if there is none. If before is not
// nil, only what preceded that process counts. A divergence lasts until a restart has set its saves aside.
func (t training) findUnrepaired(before *process) *process {
	earlier := keep(t, func(p *process) bool { return before == nil || p.precedes(before) })
	for _, p := range slices.Backward(earlier) {
		repairs := func(later *process) bool {
			return (p.precedes(later) || later.standsInFor(p)) && (!p.hasDiverged() || later.attempt != p.attempt)
		}
		if p.ending.isBad() && !slices.ContainsFunc(earlier, repairs) {
			return p
		}
	}
	return nil
}

// isOpen reports whether the training has work left, as far as its processes so far show.
func (t training) isOpen() bool { return t.findUnrepaired(nil) != nil || t.last().stale >= declared }

// hasStepsLeft reports whether a restart must train. Otherwise the training may have failed after its final save.
func (t training) hasStepsLeft() bool {
	last, saved := cmp.Or(t.findUnrepaired(nil), t.last()), t.highest((*process).savedStep)
	hasUnsaved := saved > 0 && last.reached.GetLoggedStep() > saved+1
	return scripts.IsShort(last.reached) || hasUnsaved || last.hasDiverged()
}

// mayBeIdle reports whether a restart may find nothing left to train. A save from after a divergence may still be in sight.
func (t training) mayBeIdle() bool {
	hasRunToEnd := t.last().exit != nil && !t.last().hasFailed() && t.findUnrepaired(nil).hasDiverged()
	return hasRunToEnd || !t.hasStepsLeft()
}

// markStale finds the processes that have built on an unfinished training.
func (h *history) markStale() {
	for i, t := range h.trainings {
		var begun training
		for _, p := range t {
			if len(begun) > 0 && begun.last().stale == unsupported {
				break // It has a sound save of its own to go on from.
			}
			for _, base := range h.trainings[:i] {
				p.stale = max(p.stale, h.gradeStaleness(base, t, p))
			}
			if p.keepsStale = len(begun) > 0 && !h.beginsAnew(i, p, begun[0]); p.keepsStale {
				p.stale = max(p.stale, begun.last().stale)
			}
			if len(p.directories) > 0 {
				begun = append(begun, p)
			}
		}
	}
}

// beginsAnew reports whether a process may have begun where the first one of a stage did. A stage may count on from its base.
func (h *history) beginsAnew(stage int, p, first *process) bool {
	baseStep := func(of *process) uint64 {
		bases := keep(slices.Concat(h.trainings[:stage]...), func(own *process) bool { return own.precedes(of) })
		return training(bases).highest((*process).savedStep)
	}
	countsOn := first.first > baseStep(first) && p.first > baseStep(p)
	if first.first > 0 && p.reached == nil { // It was too short to be seen, as the rest of a training from a backup is.
		return false
	}
	return first.first == 0 || p.first <= first.first || countsOn && p.first-baseStep(p) <= first.first-baseStep(first)
}

// gradeStaleness says how sure it is that a process of a later training has begun while the base was unfinished.
func (h *history) gradeStaleness(base, later training, p *process) grade {
	bad := base.findUnrepaired(p)
	overlaps := func(own *process) bool { // Replica groups go through their stages each at its own pace.
		return slices.ContainsFunc(later, func(other *process) bool { return own.overlaps(other) && !own.isReplicaOf(other) })
	}
	if bad == nil || slices.ContainsFunc(base, overlaps) {
		return unsupported
	}
	then := training(keep(base, func(own *process) bool { return own.precedes(p) }))
	hasGoneOn := slices.ContainsFunc(base, func(own *process) bool {
		hasGotFurther := !own.ending.isBad() && own.reached.GetLoggedStep() > bad.reached.GetLoggedStep()
		return p.precedes(own) && (len(own.directories) > 0 || hasGotFurther && later.hasSaved())
	})
	switch {
	case hasGoneOn:
		return proven
	case bad.attempt != p.attempt && (h.mayBeRetried(then) || !then.hasStepsLeft() && !p.followsFailure):
		return unsupported // The restart has found nothing left to do.
	case h.mayBeRetried(then):
		return inferred
	}
	return bad.ending.grade
}
