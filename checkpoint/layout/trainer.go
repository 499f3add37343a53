package layout

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"path"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

const trainerState = "trainer_state.json"

var (
	indexFile   = lazyregexp.New(`^[^/]*\.index\.json$`)
	modelFile   = lazyregexp.New(`^((pytorch_)?model|adapter_model|pytorch_model_fsdp)(_\d+)?(-\d+-of-\d+)?\.(safetensors|bin)$`)
	optimizers  = lazyregexp.New(`^(optimizer(_\d+)?\.(pt|bin)|optimizer_\d+/.*)$`)
	fsdpModel   = lazyregexp.New(`^pytorch_model_fsdp_\d+/`)
	fsdpOptim   = lazyregexp.New(`^optimizer_\d+/`)
	zeroFile    = lazyregexp.New(`^[^/]+/(.*_)?mp_rank_\d+.*_states\.pt$`)
	torchBinary = lazyregexp.New(`\.(pt|pth|bin|pkl|safetensors)$`)
	// adapterFile is the model of a PEFT run with named adapters, each in a directory.
	adapterFile = lazyregexp.New(`^[^/]+/adapter_model\.(safetensors|bin)$`)
	modelShard  = lazyregexp.New(`^((?:pytorch_)?model)-\d+-of-\d+(\.safetensors|\.bin)$`)
	// smallState are the files besides model and optimizer that Trainer and Accelerate write with torch.save.
	smallState        = lazyregexp.New(`^((scheduler|scaler|sampler|rng_state|random_states|custom_checkpoint)(_\d+)?\.(pt|pth|bin|pkl))$`)
	schedulerFile     = lazyregexp.New(`^scheduler\.pt$`)
	fsdpWeights       = lazyregexp.New(`^pytorch_model_fsdp`)
	topLevelFile      = lazyregexp.New(`^[^/]+$`)
	onlyTrainerWrites = lazyregexp.New(`^(training_args\.bin|rng_state(_\d+)?\.pth)$`)
)

// trainer judges a checkpoint of Hugging Face's Trainer. trainer_state.json is written last; the Trainer itself takes the highest number
// without looking.
func (c *candidate) trainer() *doubt {
	const mark = trainerState
	if c.find(mark) == nil {
		return torn("%s is missing: the save did not finish", mark)
	}
	var state struct {
		Step *uint64 `json:"global_step"`
	}
	if d := c.parse(mark, &state); d != nil {
		return d
	}
	if state.Step == nil {
		return torn("%s has no global_step", mark)
	}
	if m := hfName.FindStringSubmatch(c.name); m != nil && m[1] != strconv.FormatUint(*state.Step, 10) {
		return torn("%s belongs to step %d", mark, *state.Step)
	}
	c.step, c.stepKnown = *state.Step, true
	if d := c.older(mark, append(c.matching("", modelFile), c.matching("", optimizers)...)); d != nil {
		return d
	}
	if d := c.parts(); d != nil {
		return d
	}
	return c.checkTrainerFiles()
}

// checkTrainerFiles checks what Trainer needs to resume, beyond the parts that it shares with Accelerate.
func (c *candidate) checkTrainerFiles() *doubt {
	if d := c.checkModelConfig(); d != nil {
		return d
	}
	if len(c.matching("", zeroFile)) > 0 { // DeepSpeed holds the model, and the scheduler unless the training code made it
		return c.checkAgainstPrevious("", schedulerFile)
	}
	// Other training loops borrow Trainer's names and have rules of their own.
	if len(c.matching("", onlyTrainerWrites)) == 0 {
		return nil
	}
	if c.find("scheduler.pt") == nil {
		return torn("scheduler.pt is missing, without which Trainer does not load the optimizer either")
	}
	usesFSDP := c.find("optimizer.bin") != nil || len(c.matching("", fsdpOptim)) > 0
	if usesFSDP && len(c.matching("", fsdpWeights)) == 0 {
		return torn("pytorch_model_fsdp is missing, from which FSDP loads the model")
	}
	return nil
}

// checkModelConfig checks config.json, which Trainer parses if it is there. The file is not part of the manifest: users edit it
// in checkpoints that they export.
func (c *candidate) checkModelConfig() *doubt {
	const name = "config.json"
	info, err := fs.Stat(c.look.fsys, c.on(name))
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return c.checkJSON([]file{{path: name, size: info.Size()}})
}

// parseWithoutHistory parses the fields before log_history in a trainer_state.json that is too large to read, as it is after
// some hundred thousand logged steps. Trainer sorts the keys and indents, so only the file's last brace starts a line.
func (c *candidate) parseWithoutHistory(f file, v any) *doubt {
	const history, end = ",\n  \"log_history\": [", "\n}\n"
	head, err := c.look.head(c.on(f.path), maxHashed)
	if err != nil {
		return unreadable(f.path, err)
	}
	fields, _, found := bytes.Cut(head, []byte(history))
	if !found {
		return unsure("%s is larger than %d MiB", f.path, maxMarker>>20)
	}
	return c.inFile(f, func(r readerAt) error {
		tail := make([]byte, len(end))
		if _, err := r.ReadAt(tail, f.size-int64(len(end))); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if string(tail) != end || content.UnmarshalJSON(append(fields, '}'), v) != nil {
			return content.Torn("it is not valid JSON")
		}
		return nil
	})
}

// parts checks that there is a model and an optimizer, whole, in one of the forms in which Trainer and Accelerate save them: files, PyTorch's
// distributed format (FSDP), or DeepSpeed's.
func (c *candidate) parts() *doubt {
	for _, index := range c.matching("", indexFile) {
		if d := c.indexed(index.path); d != nil {
			return d
		}
	}
	if zero := c.matching("", zeroFile); len(zero) > 0 {
		if d := c.checkNotTorn(c.matching("", topLevelFile)); d != nil {
			return d
		}
		return c.nestedTag(path.Dir(zero[0].path))
	}
	if shards := c.matching("", modelShard); len(shards) > 0 {
		if index := modelShard.ReplaceAllString(shards[0].path, "$1$2.index.json"); c.find(index) == nil {
			return torn("%s is missing, without which the shards of the model are not loaded", index)
		}
	}
	model := len(c.matching("", modelFile)) > 0 || len(c.matching("", adapterFile)) > 0
	optimizer := len(c.matching("", optimizers)) > 0
	for _, re := range []*lazyregexp.Regexp{fsdpModel, fsdpOptim} {
		seen := map[string]bool{}
		for _, f := range c.matching("", re) {
			prefix := re.FindString(f.path)
			if seen[prefix] {
				continue
			}
			seen[prefix] = true
			model = model || re == fsdpModel
			if d := c.distributed(prefix); d != nil {
				return d
			}
		}
	}
	switch {
	case !model:
		return torn("the weights of the model are missing")
	case !optimizer:
		return torn("the optimizer state is missing, so training cannot resume from it")
	}
	var own, others []file
	for _, f := range c.matching("", torchBinary) {
		if modelFile.MatchString(f.path) || optimizers.MatchString(f.path) || smallState.MatchString(f.path) {
			own = append(own, f)
		} else {
			others = append(others, f)
		}
	}
	return cmp.Or(c.checkNotTorn(others), c.allWhole(own))
}

// nestedTag judges a checkpoint of DeepSpeed that lies in another one, with the file latest beside it.
func (c *candidate) nestedTag(tag string) *doubt {
	if c.find("latest") == nil {
		return torn("the file latest is missing: the save did not finish")
	}
	data, err := c.look.head(c.on("latest"), maxPointer)
	if err != nil {
		return unreadable("latest", err)
	}
	if text := strings.TrimSpace(string(data)); text != tag {
		return torn("the file latest says %s, but %s exists", text, tag)
	}
	return c.partitions(tag + "/")
}

// lightning judges a checkpoint of Lightning that is a directory: shards in PyTorch's distributed format and meta.pt after them, or one of
// DeepSpeed.
func (c *candidate) lightning() *doubt {
	if zero := c.matching("", zeroFile); len(zero) > 0 {
		return c.nestedTag(path.Dir(zero[0].path))
	}
	meta := c.find("meta.pt")
	if meta == nil {
		return torn("meta.pt is missing: the save did not finish")
	}
	if d := c.whole(*meta); d != nil {
		return d
	}
	head, _ := c.structure(*meta, 64<<10)
	c.step, c.stepKnown = content.NumberAfter(head, "global_step")
	return c.distributed("")
}

// model judges a model in safetensors files.
func (c *candidate) model() *doubt {
	indexes := c.matching("", indexFile)
	for _, index := range indexes {
		if d := c.indexed(index.path); d != nil {
			return d
		}
	}
	files := c.matching("", lazyregexp.New(`\.safetensors$`))
	if len(files) == 0 {
		return torn("the weights of the model are missing")
	}
	if m := partOf.FindStringSubmatch(files[0].path); m != nil && len(indexes) == 0 {
		if n, _ := strconv.Atoi(m[1]); n != len(files) {
			return torn("%d of %s files are there", len(files), strings.TrimLeft(m[1], "0"))
		}
		return torn("model.safetensors.index.json is missing: the save did not finish")
	}
	return c.allWhole(files)
}

// partOf is the name of one of several files of a model.
var partOf = lazyregexp.New(`-\d+-of-(\d+)\.safetensors$`)
