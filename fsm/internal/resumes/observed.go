package resumes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/trainings"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const loadAdvice = "make it load its newest checkpoint, or with --checkpoint-dir the one in $MUSTER_CHECKPOINT_PATH"

// CompareReported compares the first one or two steps that a restarted program has reported with the step that Muster
// named. It returns nil if they agree, or cannot be compared.
func CompareReported(v *state.View, a *apiv1.Attempt, steps []uint64) *apiv1.AttemptWarning {
	if a.Number == 1 && a.Resume == nil || runsOtherTraining(v, a) {
		return nil
	}
	// Steps that may be another training's can show only that a bad save was loaded. CompareSaved finds a program that goes back.
	named, first, mayBeOther := cmp.Or(a.LocalResume, a.Resume), steps[0], trainings.MayBeginWithOther(v, a)
	isEarlier := first+1 < named.GetStep() // Some count steps from 0, and saves from 1.
	if isEarlier && !mayBeOther && !goesOnByOtherCounter(v, a, named, first) {
		return resumedEarlier("reported", first, named.Step)
	}
	if len(steps) < 2 || steps[1] <= first {
		return nil
	}
	// A program that reports every hundredth step has begun up to a hundred steps before its first report.
	earliest := first - min(first, steps[1]-first)
	isPassedOver := func(c *apiv1.Checkpoint) bool {
		mayBeOthersOwn := mayBeOther && mayBeSound(c) && !isSameSeries(c, named)
		return c.Fence.GetAttempt() < a.Number && named.GetStep() < c.Step && c.Step <= earliest && !mayBeOthersOwn
	}
	before := v.Attempt(a.JobId, a.Number-1).GetFirstTrainingStep()
	hasResumedByItself := named == nil && before > 0 && earliest >= before
	hasDirectory := len(v.Job(a.JobId).Spec.Checkpoint.GetDirectories()) > 0
	switch {
	case hasResumedByItself && hasDirectory && v.Level() >= level.Policies:
		return resumedLater("Muster found no sound checkpoint in --checkpoint-dir, but the program resumed by itself: "+
			"its first step was %d; if it saves there, describe the saves in a --policy file", first)
	case hasResumedByItself:
		return resumedLater("Muster named no checkpoint, but the program resumed by itself: its first step was %d; "+
			"with --checkpoint-dir, Muster verifies what it loads", first)
	case named != nil && !named.Found && slices.ContainsFunc(v.Ledger(a.JobId), isPassedOver):
		return resumedLater("the program did not resume from step %d, but from a later one: its first step was %d; "+
			"make it load $MUSTER_CHECKPOINT_PATH", named.Step, first)
	case named.GetFound() && v.Level() >= level.SoundResumes && slices.ContainsFunc(listBadFound(v, a.JobId), isPassedOver):
		return resumedLater("the program did not resume from step %d, but from a later save that is bad: its first step was %d",
			named.Step, first)
	}
	return nil
}

// goesOnByOtherCounter reports whether a save's number is far beyond the steps in its writer's log, as when it counts samples, and the
// program has begun further on than that writer.
func goesOnByOtherCounter(v *state.View, a *apiv1.Attempt, named *apiv1.ResumePoint, first uint64) bool {
	writer := cmp.Or(v.Attempt(a.JobId, named.Attempt), findPredecessor(v, a.JobId))
	hasOtherCounter := named.Step/2 > max(writer.GetProgress().GetStep(), writer.GetTrainingEnd().GetLoggedStep())
	return v.Level() >= level.SoundResumes && hasOtherCounter && writer.GetFirstTrainingStep() > 0 && first > writer.FirstTrainingStep
}

// runsOtherTraining reports whether the reported steps may be those of a training that the resume point is not for.
func runsOtherTraining(v *state.View, a *apiv1.Attempt) bool {
	for step := range records.WithoutServices(v, v.LiveSteps(a.JobId, a.Number)) {
		if step.Resume != nil {
			return true
		}
	}
	return false
}

// CompareSaved compares a new save with the step that Muster named, for a program whose output is not read. It returns
// nil unless the program has gone back.
func CompareSaved(v *state.View, a *apiv1.Attempt, saved *apiv1.Checkpoint) *apiv1.AttemptWarning {
	if saved.Step == 0 || saved.Step >= a.Resume.GetStep() || !isSameSeries(saved, a.Resume) {
		return nil
	}
	// A later save of a lower step may be a copy, or come from a counter that wraps.
	if a.HasSaved && !isFirstWithStep(v, a, saved) {
		return nil
	}
	return resumedEarlier("saved", saved.Step, a.Resume.Step)
}

// isFirstWithStep reports whether the attempt has shown no step before a save. It may have saved last.pt, or epoch 0.
func isFirstWithStep(v *state.View, a *apiv1.Attempt, saved *apiv1.Checkpoint) bool {
	mayHaveReplacedOne := saved.Path == a.Resume.Path
	hasStep := func(c *apiv1.Checkpoint) bool {
		isOwn := c.Fence.GetAttempt() == a.Number && checkpoint.Point(c).SaveTime.GetSeconds() >= a.StartTime.GetSeconds()
		return isOwn && c.Path != saved.Path && c.Step > 0 && !isPartial(c)
	}
	return a.FirstTrainingStep == 0 && !mayHaveReplacedOne && !slices.ContainsFunc(v.Ledger(a.JobId), hasStep)
}

func isSameSeries(c *apiv1.Checkpoint, p *apiv1.ResumePoint) bool {
	series := checkpoint.Series([]*apiv1.Checkpoint{c, {Path: p.Path, Step: p.Step}})
	return series[0] == series[1]
}

func resumedEarlier(verb string, first, named uint64) *apiv1.AttemptWarning {
	return &apiv1.AttemptWarning{
		Kind:    apiv1.AttemptWarning_KIND_RESUMED_EARLIER,
		Message: fmt.Sprintf("the program did not resume from step %d: it then %s step %d; %s", named, verb, first, loadAdvice),
	}
}

func resumedLater(format string, args ...any) *apiv1.AttemptWarning {
	return &apiv1.AttemptWarning{Kind: apiv1.AttemptWarning_KIND_RESUMED_LATER, Message: fmt.Sprintf(format, args...)}
}

// RepeatsStep reports whether an attempt's save is no further than one at the same path from which the job has resumed
// since its last rollback or new start. The ledger does not show that, because it has one entry for a path.
func RepeatsStep(v *state.View, a *apiv1.Attempt, saved *apiv1.ResumePoint) bool {
	for earlier := a; earlier != nil; earlier = v.Attempt(a.JobId, earlier.Number-1) {
		if earlier != a && (isRolledBack(earlier) || earlier.LackedCheckpoint) {
			break
		}
		if from := earlier.Resume; from.GetPath() == saved.Path && from.Step >= saved.Step {
			return saved.Step > 0 || !showsOtherProgress(v, a)
		}
	}
	return false
}

// showsOtherProgress judges an attempt whose checkpoints state no step: by its reported steps, or else by its length.
func showsOtherProgress(v *state.View, a *apiv1.Attempt) bool {
	if before := v.Attempt(a.JobId, a.Resume.GetAttempt()).GetFirstTrainingStep(); before > 0 && a.FirstTrainingStep > 0 {
		return a.FirstTrainingStep > before
	}
	return a.EndTime.GetSeconds()-a.StartTime.GetSeconds() >= int64(v.Settings().ProgressAfterS)
}
