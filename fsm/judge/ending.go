package judge

import (
	"slices"
	"time"

	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// grade says how sure a conclusion is.
type grade int

const (
	unsupported grade = iota
	// inferred is likely, but has another explanation.
	inferred
	// declared rests on what the user or the program has stated.
	declared
	// proven was observed.
	proven
)

// ending is how a process has ended. The zero value says that it has ended well, or still runs.
type ending struct {
	// finding is the kind of finding whose response decides whether the ending counts.
	finding apiv1.FindingKind
	grade   grade
	isTorn  bool
}

func (e ending) isBad() bool { return e.grade != unsupported }

// endingFacts is what is known of a process that has ended.
type endingFacts struct {
	hasDiverged, hasSavedTotal bool
	// wasEnded is set if Muster has ended it, or its node has died.
	wasEnded               bool
	hasFailed, isExitKnown bool
	// isShort is set if it has stopped short of its stated total, and hasScriptFailed if its script has failed right after it.
	isShort, hasScriptFailed bool
	// cue is how sure it is that it has obeyed a notice or a signal.
	cue             grade
	hasTornLastSave bool
}

// judgeEnding applies the first case that matches.
func judgeEnding(f endingFacts) ending {
	switch {
	case f.hasDiverged:
		return ending{finding: policy.NaNLoss, grade: proven}
	case f.hasSavedTotal:
		return ending{}
	case f.wasEnded || f.hasFailed:
		return ending{finding: policy.FailedStep, grade: proven}
	case f.cue != unsupported:
		return ending{finding: policy.InterruptedRun, grade: f.cue}
	case !f.isExitKnown && f.isShort:
		return ending{finding: policy.FailedStep, grade: declared}
	case f.hasTornLastSave:
		return ending{finding: policy.FailedStep, grade: inferred, isTorn: true}
	case !f.isExitKnown && f.hasScriptFailed:
		return ending{finding: policy.FailedStep, grade: inferred}
	}
	return ending{}
}

// describeEnding takes a process of which isLast says whether it is its attempt's last.
func describeEnding(v *state.View, p *process, isLast bool) endingFacts {
	a, script := p.attempt, v.Step(p.attempt.JobId, p.attempt.Number, state.BatchStep)
	hasEndedItself := func(s *apiv1.Step) bool {
		return scripts.HasFailed(s) || s.GetState() == apiv1.StepState_STEP_STATE_COMPLETED
	}
	wasAliveAtEnd := p.until >= records.Nanos(a.EndTime) || p.isGuessed() && isLast
	total, saved := p.reached.GetTotalSteps(), p.savedStep()
	f := endingFacts{
		hasSavedTotal: total > 0 && saved <= total && total <= saved+1, // Some programs count from 0.
		wasEnded:      a.EndTime != nil && wasAliveAtEnd && !hasEndedItself(script) && !hasEndedItself(p.step),
		hasFailed:     p.hasFailed(), isExitKnown: p.exit != nil, isShort: scripts.IsShort(p.reached),
		hasScriptFailed: isLast && p.step == script && scripts.HasFailed(script) && !scripts.IsWhole(p.reached),
		// A save that is torn after a restart too is as the program means it, for example without its optimizer.
		hasTornLastSave: p.hasTornLastSave() && records.LastStartedBefore(v, a).GetVerdict().GetRule() != tornSave,
	}
	p.cue, f.cue = findObeyedCue(v, p, isLast)
	return f
}

func (p *process) hasTornLastSave() bool {
	if len(p.saves) == 0 {
		return false
	}
	last := p.saves[len(p.saves)-1]
	return isTorn(last) && last.FoundDirectory == "" && max(p.savedStep(), p.attempt.Resume.GetStep()) > 0 && p.savedStep() < last.Step
}

func isTorn(c *apiv1.Checkpoint) bool {
	return c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL && !c.Pruned
}

// leastFinalNaNLines is more than the one or two losses that an overflow costs a sound training.
const leastFinalNaNLines = 3

// endsInNaN is for a log with too few such lines to have stopped its training. A mean over many steps stays NaN after a single
// overflow, so finite weights outweigh it.
func (p *process) endsInNaN(spec *apiv1.JobSpec) bool {
	isFiniteSince := func(c *apiv1.Checkpoint) bool {
		return c.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_FINITE && scripts.SavedAt(c) > records.Nanos(p.attempt.FiniteLoss.GetTime())
	}
	least := max(leastFinalNaNLines, spec.Recovery.GetPolicy().GetLimits().GetNanLines())
	return p.reached.GetNanLines() >= least && !slices.ContainsFunc(p.saves, isFiniteSince)
}

// findCulprits returns the processes of an attempt that a failure in its output or its weights is about.
func findCulprits(a *apiv1.Attempt, all []*process) []*process {
	bad, end := a.BadOutput, records.Nanos(a.EndTime)
	return keepFirst(all,
		func(p *process) bool {
			return slices.ContainsFunc(p.saves, ledger.HasDiverged) || p.reached.GetNanLines() > 0
		},
		func(p *process) bool { return bad.StepId != nil && *bad.StepId == p.step.Id },
		func(p *process) bool { return p.until >= end-readingPauseNs && (p.hasFailed() || p.until >= end) },
		func(p *process) bool {
			return p == all[len(all)-1] && p.until >= records.Nanos(bad.GoodTime) && !scripts.IsWhole(p.reached)
		},
	)
}

// cue is what may have told a training to save and exit.
type cue int

const (
	noCue cue = iota
	byNotice
	byLimitSignal
	byUserSignal
)

const (
	// answerNs is how long a program may take to obey a cue that has no end: a signal of scancel, or a withdrawn notice.
	answerNs = int64(30 * time.Minute)
	// nearEndNs is how long before a notice's end a program may leave that has trained on at first.
	nearEndNs = int64(time.Hour)
	// savesToGoOn is more than a program makes that obeys: a save that was under way, and its last one.
	savesToGoOn = 3
)

// findObeyedCue tells a process that has obeyed from one that has finished or stopped early. Both exit with 0.
func findObeyedCue(v *state.View, p *process, isLast bool) (cue, grade) {
	a := p.attempt
	if scripts.IsWhole(p.reached) {
		return noCue, unsupported
	}
	if sure := p.hasObeyedNotice(isLast); sure != unsupported {
		return byNotice, sure
	}
	if sent, isSent := scripts.FindLimitSignal(v, a); isSent && p.until >= sent {
		return byLimitSignal, inferred
	}
	for _, s := range a.Signals {
		sent, isForIt := records.Nanos(s.Time), s.Step == nil || *s.Step == state.BatchStep || *s.Step == p.step.Id
		saves := p.countSavesSince(sent) // A script may signal its own job in order to end its servers.
		seemsToObey := (scripts.IsShort(p.reached) || saves > 0) && p.countSavesSince(sent+1e9) < savesToGoOn
		if scripts.CanBeObeyed(s) && isForIt && p.from <= sent && sent <= p.until && p.until <= sent+answerNs && seemsToObey {
			return byUserSignal, inferred
		}
	}
	return noCue, unsupported
}

func (p *process) hasObeyedNotice(isLast bool) grade {
	n, sight := p.attempt.Notice, p.attempt.NoticeSight
	given := records.Nanos(n.GetTime())
	if n == nil || n.WithdrawTime != nil && p.until > records.Nanos(n.WithdrawTime)+answerNs {
		return unsupported
	}
	isNearEnd := n.WithdrawTime == nil && given+int64(n.LeadS)*1e9-p.until <= max(nearEndNs, p.until-given)
	isSeen, hasSaved := sight == apiv1.NoticeSight_NOTICE_SIGHT_SEEN || n.Interrupted, p.countSavesSince(given) > 0
	switch {
	case p.countSavesSince(given+1e9) >= savesToGoOn && !isNearEnd:
	case isSeen && p.until >= given:
		return proven
	case isSeen && isLast: // The script has seen it, and may have left out the rest.
		return inferred
	case sight == apiv1.NoticeSight_NOTICE_SIGHT_UNSEEN || p.until < given:
	case scripts.IsShort(p.reached) || hasSaved && !scripts.SeemsWhole(p.reached):
		return inferred
	}
	return unsupported
}

// countSavesSince counts steps, because a program may save one in several places.
func (p *process) countSavesSince(since int64) int {
	steps := map[uint64]bool{}
	for _, c := range p.saves {
		if scripts.SavedAt(c) >= since-since%1e9 { // Some file systems keep only seconds.
			steps[c.Step] = true
		}
	}
	return len(steps)
}
