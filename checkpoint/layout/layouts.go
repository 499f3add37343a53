package layout

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	torchDCP    = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_DCP
	torchtitan  = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCHTITAN
	megatron    = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_MEGATRON
	deepspeed   = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DEEPSPEED
	hfTrainer   = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_HF_TRAINER
	accelerate  = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ACCELERATE
	lightning   = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_LIGHTNING
	nemo        = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_NEMO
	orbax       = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_ORBAX
	torchSave   = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_TORCH_SAVE
	safetensors = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_SAFETENSORS
)

// layout is how one framework lays out a checkpoint.
type layout struct {
	format apiv1.CheckpointFormat
	// is tells by names whether a directory has this layout; nil for single files.
	is func(*dir) bool
	// files match what belongs to it, by the path in the checkpoint; nil means everything. What others put beside it (results of an
	// evaluation, logs) may come and go.
	files *lazyregexp.Regexp
	// judge finds out whether it is complete. Marks of unfinished saves and empty files are dealt with before.
	judge func(*candidate) *doubt
}

func (y *layout) has(name string) bool { return y.files == nil || y.files.MatchString(name) }

// declared is a checkpoint of which the training code says that it is complete.
var declared = &layout{
	format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED,
	judge:  func(*candidate) *doubt { return nil },
}

// Names of checkpoints' directories.
var (
	titanName      = lazyregexp.New(`step-(\d+)`)
	megatronName   = lazyregexp.New(`^(iter_\d{7,}|release)$`)
	hfName         = lazyregexp.New(`^checkpoint-(\d+)$`)
	accelerateName = lazyregexp.New(`^checkpoint_\d+$`)
	automodelName  = lazyregexp.New(`^epoch_\d+_step_\d+$`)
	deepspeedName  = lazyregexp.New(`^global_step\d+$`)
	orbaxName      = lazyregexp.New(`^(?:[A-Za-z]\w*_)?\d+$`)
	savedName      = lazyregexp.New(`(?i)(^|[^a-z])(step|iter|epoch|ckpt|checkpoint|snapshot)[a-z]*[-_=]?\d+`)
)

// Names of files.
var (
	shardFile       = content.Shard
	deepspeedFile   = lazyregexp.New(`_states\.pt$|^layer_.*\.pt$`)
	randomFile      = lazyregexp.New(`^random_states_(\d+)\.pkl$`)
	dataFile        = lazyregexp.New(`\.(pt|pth|bin|ckpt|safetensors|distcp|npz|msgpack)$`)
	trainerFile     = lazyregexp.New(`^(trainer_state\.json|optimizer.*|scheduler\.pt|scaler\.pt|rng_state.*\.pth|training_args\.bin|pytorch_model_fsdp.*|global_step\d+)$`)
	distributedFile = lazyregexp.New(`(^|/)((__\d+)?\.metadata(\.tmp)?|metadata\.json|__\d+_\d+\.distcp|[^/]*\.(pt|safetensors|index\.json))$`)
	weightsFile     = lazyregexp.New(`(^|/)[^/]*\.(safetensors|bin|index\.json)$`)
)

// layouts of directories. The first that fits counts, so that those that others are built on come last.
var layouts = []*layout{
	{format: orbax, is: isOrbax, judge: (*candidate).orbax},
	{format: nemo, is: isNemo, files: distributedFile, judge: (*candidate).nemo},
	{format: nemo, is: isAutomodel, files: distributedFile, judge: (*candidate).automodel},
	{format: megatron, is: isMegatron, files: distributedFile, judge: (*candidate).megatron},
	{
		format: hfTrainer, is: isTrainer, judge: (*candidate).trainer,
		files: lazyregexp.New(`(^|/)((__\d+)?\.metadata(\.tmp)?|trainer_state\.json|latest|[^/]*\.(distcp|pt|pth|bin|safetensors|index\.json))$`),
	},
	{
		format: accelerate, is: isAccelerate, judge: (*candidate).accelerate,
		files: lazyregexp.New(`(^|/)((__\d+)?\.metadata(\.tmp)?|latest|[^/]*\.(distcp|pt|bin|pkl|safetensors|index\.json))$`),
	},
	{
		format: lightning, is: isLightning, judge: (*candidate).lightning,
		files: lazyregexp.New(`(^|/)((__\d+)?\.metadata(\.tmp)?|latest|[^/]*\.(distcp|pt))$`),
	},
	{format: deepspeed, is: isDeepspeed, files: lazyregexp.New(`\.pt$`), judge: (*candidate).tag},
	{format: torchtitan, is: isTitan, files: distributedFile, judge: (*candidate).titan},
	{format: torchDCP, is: isDistributed, files: distributedFile, judge: (*candidate).plainDistributed},
	{format: safetensors, is: isModel, files: weightsFile, judge: (*candidate).model},
	{is: isCustom, files: dataFile, judge: (*candidate).custom},
	{is: isBegun, files: dataFile, judge: (*candidate).custom},
}

// layoutOf returns the layout of a directory; nil if it is no checkpoint.
func layoutOf(d *dir) *layout {
	if d.downloaded() {
		return nil
	}
	for _, y := range layouts {
		if y.is(d) {
			return y
		}
	}
	return nil
}

func isOrbax(d *dir) bool {
	if strings.Contains(d.name, ".orbax-checkpoint-tmp") || d.has("_CHECKPOINT_METADATA") || d.has("manifest.ocdbt") || d.has("commit_success.txt") {
		return true
	}
	if !orbaxName.MatchString(d.name) { // older versions mark only the items in the directory of a step
		return false
	}
	for _, e := range d.entries {
		// The number may also be a job's. Its steps are no items, and listing hundreds of them would use up the look.
		if isStep := savedName.MatchString(e.name) || plainNumber.MatchString(e.name); e.dir && !e.link && !isStep {
			if item := d.child(e.name); item != nil && (item.has("manifest.ocdbt") || item.has("_METADATA")) {
				return true
			}
		}
	}
	return false
}

func isNemo(d *dir) bool {
	return d.has("context") && (d.has("weights") || strings.HasSuffix(d.name, "-last") || strings.Contains(d.name, "step="))
}

func isAutomodel(d *dir) bool {
	return automodelName.MatchString(d.name) && (d.has("model") || d.has("optim") || d.has(".incomplete"))
}

func isMegatron(d *dir) bool {
	return megatronName.MatchString(d.name) && (len(d.entries) == 0 || d.has("metadata.json") || d.has("common.pt") || isDistributed(d) || d.any(rankDir))
}

func isTrainer(d *dir) bool {
	if !hfName.MatchString(strings.TrimPrefix(d.name, "tmp-")) {
		return false
	}
	return len(d.entries) == 0 || d.any(trainerFile) || d.any(weightsFile) && !d.any(shardFile)
}

func isAccelerate(d *dir) bool {
	return d.any(randomFile) || accelerateName.MatchString(d.name) && (len(d.entries) == 0 || d.has("optimizer.bin") || d.has("scheduler.bin"))
}

func isLightning(d *dir) bool { return strings.HasSuffix(d.name, ".ckpt") || d.has("meta.pt") }

func isDeepspeed(d *dir) bool {
	return d.any(deepspeedFile) || deepspeedName.MatchString(d.name) && len(d.entries) == 0
}

func isTitan(d *dir) bool {
	return titanName.MatchString(d.name) && (len(d.entries) == 0 || isDistributed(d) || d.has("model.safetensors.index.json"))
}

func isDistributed(d *dir) bool {
	return d.has(".metadata") || d.has(".metadata.tmp") || d.any(shardFile) || d.any(rankMetadata)
}

// isModel tells whether a directory has a model in safetensors files that training saved: its name says at which step. Without one it is the
// model from which training begins, or the result in the end.
func isModel(d *dir) bool {
	_, numbered := stepInName(d.name)
	named := savedName.MatchString(d.name) || d.look.o.Format == safetensors && numbered
	return named && d.any(lazyregexp.New(`\.safetensors(\.index\.json)?$`)) && !d.any(lazyregexp.New(`\.(pt|pth|bin|ckpt)$`))
}

// isCustom tells whether a directory is a checkpoint by its name, in a layout of somebody's own.
func isCustom(d *dir) bool {
	if !savedName.MatchString(d.name) {
		return isNumberedState(d)
	}
	if d.hasParts() {
		return true
	}
	for _, e := range d.entries { // one directory for each model, as in reinforcement learning
		if e.dir && !e.link && !savedName.MatchString(e.name) {
			if part := d.child(e.name); part != nil && part.hasParts() {
				return true
			}
		}
	}
	return false
}

// firstFile is a file that a save writes before any data has its final name.
var firstFile = lazyregexp.New(`config\.json$|^README\.md$|^checkpoint-is-incomplete\.txt$|^\.tmp|\.(tmp|part)$`)

// isBegun tells whether a save was interrupted before it had any data. A program that picks its checkpoint by name still opens it.
func isBegun(d *dir) bool {
	hasMore := slices.ContainsFunc(d.entries, func(e entry) bool { return e.dir || !firstFile.MatchString(e.name) })
	if hasMore || !savedName.MatchString(d.name) {
		return false
	}
	if hfName.MatchString(d.name) {
		return true
	}
	previous, _ := (&candidate{name: d.name, parent: d.parent}).neighbors()
	if previous == "" {
		return false
	}
	before := d.parent.child(previous)
	return before != nil && before.any(dataFile)
}

var plainNumber = lazyregexp.New(`^\d+$`)

// isNumberedState tells whether a directory that has only a number for a name holds the files of one step, such as model.pt and optim.pt. The
// number may also be a run's: then the directory has subdirectories, or files that are checkpoints by themselves.
func isNumberedState(d *dir) bool {
	isFoundAlone := func(e entry) bool {
		return e.dir || (singleFile.MatchString(e.name) && d.look.singleLayout(e.name) != nil)
	}
	return plainNumber.MatchString(d.name) && d.hasParts() && !slices.ContainsFunc(d.entries, isFoundAlone)
}

// hasParts tells whether the directory has the parts of a checkpoint: data, and not one file for each step.
func (d *dir) hasParts() bool {
	parts := false
	for _, e := range d.entries {
		if !e.dir && dataFile.MatchString(e.name) {
			if savedName.MatchString(e.name) {
				return false
			}
			parts = true
		}
	}
	return parts
}

// custom judges a layout that nobody knows. What is torn is torn; more can't be said.
func (c *candidate) custom() *doubt {
	if d := c.allWhole(c.files); d != nil {
		return d
	}
	return unsure("its layout is unknown, so files may be missing; confirm it from the training code with muster checkpoint commit")
}
