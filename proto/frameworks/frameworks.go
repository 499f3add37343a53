// Package frameworks has, in one row each, what Muster knows of a training framework as far as data can say it. It is to the built-in
// frameworks what a policy file is to a lab's own. Readers of binary formats, and a few rules that need code, are in checkpoint/layout
// and checkpoint/store.
//
// It has no logic. It is not meant for other programs.
package frameworks

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// Framework describes one framework. Any part may be empty.
type Framework struct {
	Name string
	// Word is typical of its command lines.
	Word         string
	Log          Log
	Saves        Saves
	HarmfulFlags []Flag
	Remedies     Remedies
}

// Log describes a line with a training step, if that needs more than the general rule for labelled numbers.
type Log struct {
	// Hint is in every such line. Searching for it is many times faster than the expression.
	Hint string
	// Progress matches the line in lower case. Its group "step" replaces the counter that the labels give.
	Progress string
	Traits   Trait
}

// Trait is something that is known about a framework's line, but cannot be seen in it.
type Trait uint16

const (
	// GlobalStep says that the counter is the step by which checkpoints are numbered, even beside an epoch.
	GlobalStep Trait = 1 << iota
	// FatalNaN says that a NaN is a divergence unless the next loss is sound.
	FatalNaN
	// OptionalLoss says that the line is a training step even without a loss.
	OptionalLoss
	// OmitsNaN says that a loss that is NaN is left out of the line.
	OmitsNaN
	// ZeroForNaN says that a loss that is NaN is printed as 0.
	ZeroForNaN
	// PlaceholderLoss says that pipeline stages without a loss print -1.
	PlaceholderLoss
	// StepInBar says that the step is only in a progress bar.
	StepInBar
	// CoarseCounter says that the counter may be rounded or missing, so each new line is a step.
	CoarseCounter
)

// Saves describes how a framework treats its checkpoints.
type Saves struct {
	Format apiv1.CheckpointFormat
	// Pointer is the file without which it does not resume. That is written in place, so a crash can empty it.
	Pointer string
	// FiltersNames is set if it ignores a name in its directory that is not a checkpoint's.
	FiltersNames bool
}

// Flag is an option on a command line that keeps a job from resuming.
type Flag struct {
	Pattern, Effect string
	// IsOverridable is set if the arguments of a restart can undo the flag.
	IsOverridable bool
}

// Remedies say how to make a program save, load, print its loss, and save at a notice.
type Remedies struct{ Save, Load, Log, Notice string }

// OfFormat returns the framework that writes a format; the zero value if there is none.
func OfFormat(format apiv1.CheckpointFormat) Framework {
	for _, f := range All {
		if format != 0 && f.Saves.Format == format {
			return f
		}
	}
	return Framework{}
}
