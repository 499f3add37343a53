package evaluations

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// This file tells a step's model from its optimizer, and from what its evaluation writes. It applies from level.EvaluatedModels.

var (
	// optimizerPath ends in the name of an optimizer's state, as do optimizer_step100.pt, step100_optim.pt, 100/optim and optim/step100.
	optimizerPath = lazyregexp.New(`(?i)/optim(izers?)?([-_.\d][^/]*|/[^/]*)?$|\d[-_.]optim(izers?)?(\.[a-z]+)?$`)
	// modelPath is the same for a model.
	modelPath = lazyregexp.New(`(?i)/(model|weights|params)([-_.\d][^/]*|/[^/]*)?$|\d[-_.](model|weights|params)(\.[a-z]+)?$`)
	// ending is a file's suffix, which a number such as 0.5 is not.
	ending = lazyregexp.New(`\.[a-z]+$`)
)

func isOptimizer(c *apiv1.Checkpoint) bool { return c.Step > 0 && optimizerPath.MatchString(c.Path) }

// findModel returns the model that was saved with an optimizer's state, or nil. Its verdict may be unknown: a file without an optimizer
// is nothing to resume from, but it is whole.
func findModel(entries []*apiv1.Checkpoint, optimizer *apiv1.Checkpoint) *apiv1.Checkpoint {
	for _, c := range entries {
		if c.Step == optimizer.Step && isModelOf(c, optimizer) && !isLost(c) && c.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL {
			return c
		}
	}
	return nil
}

// modelOrSelf returns the model that was saved with an optimizer's state, and any other checkpoint as it is.
func modelOrSelf(entries []*apiv1.Checkpoint, c *apiv1.Checkpoint) *apiv1.Checkpoint {
	if isOptimizer(c) {
		return cmp.Or(findModel(entries, c), c)
	}
	return c
}

// isModelOf reports whether two paths differ only in their last names, which are those of a model and of an optimizer.
func isModelOf(c, optimizer *apiv1.Checkpoint) bool {
	inModel, inOptimizer := modelPath.FindStringIndex(c.Path), optimizerPath.FindStringIndex(optimizer.Path)
	return inModel != nil && inOptimizer != nil && c.Path[:inModel[0]] == optimizer.Path[:inOptimizer[0]]
}

// awaitsModel reports whether a checkpoint is an optimizer's state whose model may still be reported. Once two steps have none, the
// program gives its models names that no scan lists.
func awaitsModel(entries []*apiv1.Checkpoint, c *apiv1.Checkpoint) bool {
	lacksModel := func(optimizer *apiv1.Checkpoint) bool {
		return isOptimizer(optimizer) && isVerified(optimizer) && findModel(entries, optimizer) == nil
	}
	isOtherWithout := func(other *apiv1.Checkpoint) bool { return other.Step != c.Step && lacksModel(other) }
	return lacksModel(c) && !slices.ContainsFunc(entries, isOtherWithout)
}

// findSource returns the counted checkpoint of the same step from which c was probably converted, or nil. Later steps may have been saved
// meanwhile, and retention may have removed the source.
func findSource(v *state.View, entries []*apiv1.Checkpoint, c *apiv1.Checkpoint) *apiv1.Checkpoint {
	for _, source := range entries {
		if source.VerifiedNumber == 0 || c.Step == 0 || source.Step != c.Step || source.Skipped || source.Abandoned {
			continue
		}
		if isNamedAfter(c, source) || c.WeightsOnly && wasSavedDuringEvaluation(v, c, source) {
			return source
		}
	}
	return nil
}

// isNamedAfter reports whether a path is that of the source with an addition, as step-100-hf is for step-100 and for step-100.pt.
func isNamedAfter(c, source *apiv1.Checkpoint) bool {
	dir, name := path.Split(source.Path)
	addition, hasStem := strings.CutPrefix(c.Path, dir+ending.ReplaceAllString(name, ""))
	return hasStem && strings.IndexAny(addition, "-_./") == 0
}

func wasSavedDuringEvaluation(v *state.View, c, source *apiv1.Checkpoint) bool {
	status := v.Job(source.Evaluation.GetJobId()).GetStatus()
	if status.GetStartTime() == nil || saveTime(c) < records.Nanos(status.StartTime) {
		return false
	}
	return !state.Ended(status.State) || saveTime(c) <= records.Nanos(status.EndTime)
}
