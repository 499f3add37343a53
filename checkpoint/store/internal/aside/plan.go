package aside

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	complete = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
	partial  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_PARTIAL
	unknown  = apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_UNKNOWN

	trainer    = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_HF_TRAINER
	lightning  = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_LIGHTNING
	deepspeed  = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED
	megatron   = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_MEGATRON
	torchtitan = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN
	described  = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DESCRIBED
)

// save is an entry of the ledger, with its place among the others.
type save struct {
	*apiv1.Checkpoint
	job *Job
	// root and series are those of checkpoint.StepRoot and checkpoint.Series.
	root, series string
	shelf        shelf
	// isPresent is set while something is at its path, and isReturning while it is about to be brought back.
	isPresent, isReturning bool
	// hasStandIn is set if what is present is a copy of another save.
	hasStandIn bool
	// wouldBeMoved is set if the policy only warns of the save and of pointers. The pointers are then judged as if it were gone.
	wouldBeMoved bool
}

// directory is where the steps of its series lie.
func (s *save) directory() string { return filepath.Dir(s.root) }

func (s *save) isOwn() bool {
	isWriter := s.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_OWN || s.Origin == apiv1.CheckpointOrigin_CHECKPOINT_ORIGIN_COMMITTED
	isInherited := s.job.FromJob != 0 && s.OtherJobId == s.job.FromJob
	return isWriter && !s.Shared && (s.Fence.GetAttempt() > 0 || isInherited)
}

func (s *save) isDamaged() bool    { return s.Torn || s.Verdict == partial }
func (s *save) isPassedOver() bool { return s.Skipped || s.Abandoned }

// isUsable reports whether the ledger has nothing against loading it.
func (s *save) isUsable() bool {
	return !s.isDamaged() && !s.isPassedOver() && !s.Pruned && !s.Excluded
}

func (s *save) isSavedAfter(other *save) bool {
	return s.ModifyTime.AsTime().After(other.ModifyTime.AsTime())
}

// saves is a ledger, with the candidates for a resume first, best first.
type saves []*save

// misleads reports whether a program might load a save that it must not load.
func (all saves) misleads(s *save) bool {
	switch {
	case s.Pruned || s.Restored:
		return false
	case s.isPassedOver():
		return s.Skipped && s.job.IsJudged || !all.isOfEarlierTraining(s)
	case s.isDamaged():
		return !all.isSuperseded(s)
	case all.isUnloadableExport(s):
		return true
	}
	return all.isHalfStep(s)
}

// isSuperseded reports whether the series has a later complete save. Then no program picks this one, and it may lack files on purpose.
func (all saves) isSuperseded(s *save) bool {
	return slices.ContainsFunc(all, func(other *save) bool {
		isLater := other.Step > s.Step && other.isSavedAfter(s)
		return other.series == s.series && other.isUsable() && other.Verdict == complete && isLater
	})
}

// isOfEarlierTraining reports whether the attempt went on to save a lower step elsewhere. Steps start again with each training of a
// script, so a rollback of the second says nothing against the higher steps of the first.
func (all saves) isOfEarlierTraining(s *save) bool {
	isSpoiled := s.isDamaged() || s.Weights == apiv1.CheckpointWeights_CHECKPOINT_WEIGHTS_NAN
	return !isSpoiled && slices.ContainsFunc(all, func(other *save) bool {
		isSameAttempt := other.Fence.GetAttempt() == s.Fence.GetAttempt()
		beganAgain := other.Step > 0 && other.Step <= s.Step && other.directory() != s.directory()
		return other.isUsable() && isSameAttempt && beganAgain && other.isSavedAfter(s)
	})
}

// isHalfStep reports whether a save is excluded because its step lacks a part. The ledger also takes the two trainings of a script for
// parts. But parts lie in one directory and are saved in turns, while trainings follow one another.
func (all saves) isHalfStep(s *save) bool {
	return s.Excluded && s.OtherJobId == 0 && slices.ContainsFunc(all, func(part *save) bool {
		isBeside := part.series != s.series && part.directory() == s.directory()
		followsSeries := slices.ContainsFunc(all, func(own *save) bool { return own.series == s.series && !own.isSavedAfter(part) })
		return isBeside && followsSeries && s.isSavedAfter(part)
	})
}

// whyItStays returns why a misleading save must not be moved; "" if it may be.
func (all saves) whyItStays(s *save) string {
	switch {
	case checkpoint.IsCommitted(s.Checkpoint) && !s.isPassedOver():
		return "the job committed it"
	case !s.isOwn():
		return "another job may have saved it, or may need it"
	case !s.isPassedOver() && all.mayBeMisjudged(s):
		return "no save of its series was complete, so the program may have a layout of its own"
	}
	for _, other := range all {
		isNested := other != s && (checkpoint.Within(other.Path, s.Path) || checkpoint.Within(s.Path, other.Path))
		isNeeded := other.isUsable() && other.Verdict == complete || !other.isOwn()
		if isNested && isNeeded && other.isPresent {
			return "it shares files with a checkpoint that stays"
		}
	}
	return ""
}

// mayBeMisjudged reports whether a partial directory may be a whole save that only resembles a known layout. Hiding all saves of such a
// program would make it start from nothing.
func (all saves) mayBeMisjudged(s *save) bool {
	names := listNames(s.Path)
	isUnderstood := slices.ContainsFunc(all, func(other *save) bool { return other.series == s.series && other.Verdict != partial })
	showsItsDamage := len(names) == 0 && s.Format != described // A wrong marker in a description makes single files partial too.
	if isUnderstood || showsItsDamage {
		return false
	}
	// A crash tears one save. And Trainer writes its arguments before its optimizer.
	hasPeer := slices.ContainsFunc(all, func(other *save) bool { return other != s && other.series == s.series && other.AsidePath == "" })
	hasOptimizer := slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "optimizer.") })
	return hasPeer || s.Format == trainer && hasOptimizer && !slices.Contains(names, "training_args.bin")
}

// best returns the best save that fits and that the program can load; nil if there is none.
func (all saves) best(fits func(*save) bool) *save {
	for _, s := range all {
		if s.isUsable() && (s.isPresent || s.isReturning) && !s.wouldBeMoved && fits(s) {
			return s
		}
	}
	return nil
}
