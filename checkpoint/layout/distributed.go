package layout

import (
	"bytes"
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/checkpoint/content"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// titan judges a checkpoint of torchtitan: distributed, or in the end an export as safetensors.
func (c *candidate) titan() *doubt {
	const index = "model.safetensors.index.json"
	if c.find(index) == nil || c.find(".metadata") != nil {
		return c.plainDistributed()
	}
	return c.model()
}

// megatronDist judges a distributed checkpoint of Megatron-Core below a prefix. metadata.json is written when all shards are there.
func (c *candidate) megatronDist(prefix string) *doubt {
	var about struct {
		Backend string `json:"sharded_backend"`
	}
	if c.find(prefix+"metadata.json") == nil {
		return torn("%smetadata.json is missing: the save did not finish", prefix)
	}
	if d := c.parse(prefix+"metadata.json", &about); d != nil {
		return d
	}
	if d := c.older(prefix+"metadata.json", c.matching(prefix, shardFile)); d != nil {
		return d
	}
	if d := c.checkNotTorn(c.matching("", savedBeside)); d != nil {
		return d
	}
	if common := c.find(prefix + "common.pt"); common != nil {
		if d := c.whole(*common); d != nil {
			return d
		}
	}
	if about.Backend == "zarr" {
		return unsure("its tensors are in Zarr format, whose parts cannot be counted")
	}
	if d := c.distributed(prefix); d != nil {
		return d
	}
	// Newer versions keep the unsharded state among the shards, under the key common_state.
	metadata := c.find(prefix + ".metadata")
	if c.find(prefix+"common.pt") != nil || metadata == nil || metadata.size > maxMarker {
		return nil
	}
	if c.metadataHas(prefix, shardedObject) && !c.metadataHas(prefix, "common_state/") {
		return torn("%scommon.pt is missing", prefix)
	}
	return nil
}

// shardedObject is in the keys under which Megatron-Core's format torch_dist stores objects: KEY/shard_OFFSET_SHAPE.
const shardedObject = "/shard_"

// metadataHas tells whether the first maxMarker bytes of .metadata contain a word.
func (c *candidate) metadataHas(prefix, word string) bool {
	data, _ := c.look.head(c.on(prefix+".metadata"), maxMarker) // one that cannot be read is in doubt already
	return bytes.Contains(data, []byte(word))
}

// megatronFormat judges an iteration's directory in whichever of Megatron-LM's formats it has. Directories of ranks may lie
// beside the distributed formats, with the state of data loaders.
func (c *candidate) megatronFormat() *doubt {
	ranks := c.matching("", lazyregexp.New(`^mp_rank_`))
	hasShards := c.find(".metadata") != nil || len(c.matching("", shardFile)) > 0
	switch {
	case c.find("metadata.json") != nil || c.find("common.pt") != nil || c.metadataHas("", shardedObject):
		return c.megatronDist("")
	case hasShards || len(ranks) == 0: // torch_dcp and fsdp_dtensor
		return c.plainDistributed()
	}
	return c.ranksOfModel(ranks)
}

// tracker is the file in which Megatron-LM names the newest iteration, or "release". It is written in place after all else, so that a crash
// can leave it empty.
const tracker = "latest_checkpointed_iteration.txt"

// rankDir is the directory of one model-parallel rank: tensor, pipeline, expert.
var rankDir = lazyregexp.New(`^mp_rank_(\d+)(?:_(\d+))?(?:_(\d+))?$`)

func (c *candidate) megatron() *doubt {
	if c.name == "release" {
		return unsure("its name marks it as an initial model, not a training checkpoint")
	}
	if d := c.megatronFormat(); d != nil {
		return d
	}
	text, ok := c.parent.pointer(tracker)
	if c.parent == nil {
		return unsure("%s is in the parent directory; declare that directory", tracker)
	}
	if !ok {
		return unsure("%s is missing next to it, and Megatron-LM cannot resume without that file", tracker)
	}
	own, _ := stepInName(c.name)
	newest, err := strconv.ParseUint(text, 10, 64)
	switch {
	case err == nil && newest >= own:
		return nil
	case text == "release" && c.parent.has(text) || err == nil && c.parent.hasStep(newest):
		return torn("%s says %s: the save did not finish", tracker, text)
	}
	return c.lostPointer(tracker, strconv.FormatUint(own, 10))
}

// hasStep tells whether a directory of this step is there.
func (d *dir) hasStep(step uint64) bool {
	return slices.ContainsFunc(d.entries, func(e entry) bool {
		n, ok := stepInName(e.name)
		return e.dir && ok && n == step
	})
}

// lostPointer judges a whole checkpoint while the file that names the newest one is empty or names none: a crash can leave it so, because it is
// written in place. Saves follow one another, so that all but the newest had ended before.
func (c *candidate) lostPointer(pointer, right string) *doubt {
	own, _ := stepInName(c.name)
	for _, e := range c.parent.entries {
		if n, ok := stepInName(e.name); ok && e.dir && n > own {
			return nil
		}
	}
	return unsure("%s names no checkpoint, as after a crash while it was written; write %s into it", pointer, right)
}

// ranksOfModel judges Megatron-LM's older layout: a directory for each model-parallel rank. They are a grid, so that one that is missing
// between others is noticed.
func (c *candidate) ranksOfModel(files []file) *doubt {
	const state, optimizer = "model_optim_rng.pt", "distrib_optim.pt"
	dirs, optimizers := map[string]bool{}, 0
	for _, f := range files {
		dirs[path.Dir(f.path)] = true
		if path.Base(f.path) == optimizer {
			optimizers++
		}
	}
	seen := make([][]int, 3)
	for name := range dirs {
		m := rankDir.FindStringSubmatch(name)
		if m == nil {
			return unsure("%s is not a rank directory", name)
		}
		for i, number := range m[1:] {
			if n, err := strconv.Atoi(number); err == nil {
				seen[i] = append(seen[i], n)
			}
		}
		if c.find(name+"/"+state) == nil {
			return torn("%s/%s is missing", name, state)
		}
		if optimizers > 0 && c.find(name+"/"+optimizer) == nil {
			return torn("%s/%s is missing", name, optimizer)
		}
	}
	want := 1
	for _, numbers := range seen {
		if len(numbers) > 0 {
			want *= slices.Max(numbers) + 1
		}
	}
	first := path.Dir(files[0].path)
	arguments, _ := c.structure(*c.find(first + "/" + state), 256<<10) // a rank's state begins with them
	if optimizers == 0 && content.IsTrue(arguments, "use_distributed_optimizer") && !content.IsTrue(arguments, "no_save_optim") {
		return torn("%s/%s is missing", first, optimizer)
	}
	want = max(want, modelParallelRanks(arguments))
	if want != len(dirs) {
		return torn("there are %d rank directories (mp_rank_…) instead of %d", len(dirs), want)
	}
	return c.allWhole(files)
}

// modelParallelRanks returns the product of the tensor and pipeline parallel sizes in pickled arguments, or 1 if they are not
// found.
func modelParallelRanks(arguments []byte) int {
	ranks := 1
	for _, argument := range []string{"tensor_model_parallel_size", "pipeline_model_parallel_size"} {
		if n, ok := content.NumberAfter(arguments, argument); ok && n > 0 {
			ranks *= int(min(n, maxFiles))
		}
	}
	return ranks
}

// nemo judges a checkpoint of NeMo 2: weights in Megatron-Core's format, and the context to build the model. Its own mark, a file beside it, is
// dealt with before.
func (c *candidate) nemo() *doubt {
	if len(c.matching("weights/", lazyregexp.New(`.`))) == 0 {
		return torn("weights/ is missing")
	}
	if c.find("weights/metadata.json") == nil && c.find("weights/common.pt") == nil && !c.metadataHas("weights/", shardedObject) {
		return c.distributed("weights/")
	}
	return c.megatronDist("weights/")
}

// automodel judges a checkpoint of NeMo AutoModel: the optimizer in PyTorch's distributed format, the model in that or as safetensors.
func (c *candidate) automodel() *doubt {
	if d := c.distributed("optim/"); d != nil {
		return d
	}
	if d := c.checkNotTorn(c.matching("", savedBeside)); d != nil {
		return d
	}
	weights := lazyregexp.New(`^[^/]*\.safetensors$`)
	if len(c.matching("model/", weights)) == 0 {
		return c.distributed("model/")
	}
	return c.checkAgainstPrevious("model/", weights)
}

// tag judges a checkpoint of DeepSpeed, a directory whose name the file latest beside it has when it was saved. That file may come before the
// last ranks have written.
func (c *candidate) tag() *doubt {
	byPointer := c.checkLatest()
	isTornByPointer := byPointer != nil && byPointer.verdict == partial
	if _, hasStep := stepInName(c.name); hasStep && isTornByPointer { // No file has to be opened then.
		return byPointer
	}
	return cmp.Or(c.partitions(""), byPointer)
}

func (c *candidate) checkLatest() *doubt {
	text, ok := c.parent.pointer("latest")
	own, numbered := stepInName(c.name)
	newest, named := stepInName(text)
	switch {
	case c.parent == nil:
		return unsure("the file latest is in the parent directory; declare that directory")
	case !ok:
		return unsure("the file latest is missing next to it, and DeepSpeed cannot resume without that file")
	case text == c.name || numbered && named && newest > own:
		return nil
	case c.parent.has(text):
		return torn("the file latest says %s: the save did not finish", text)
	}
	return c.lostPointer("latest", c.name)
}

var (
	optimizerPart = lazyregexp.New(`^(?:bf16_|fp16_)?zero_pp_rank_(\d+)_mp_rank_(\d+)(?:_\d+)?_optim_states\.pt$`)
	// layerPart is a file of a pipeline stage or of an expert. Nothing but the training code knows how many there are.
	layerPart           = lazyregexp.New(`^(layer_|expp_rank_).*_states\.pt$`)
	expertOptimizerPart = lazyregexp.New(`^expp_rank_\d+_mp_rank_\d+_optim_states\.pt$`)
	modelPart           = lazyregexp.New(`^(?:zero_pp_rank_(\d+)_)?mp_rank_(\d+)(?:_\d+)?_model_states\.pt$`)
)

// partitions judges DeepSpeed's files below a prefix: the state of each model-parallel rank, and with ZeRO a part of the optimizer for each
// data-parallel one. How many there are is in the state of the model.
func (c *candidate) partitions(prefix string) *doubt {
	models := c.matching(prefix, modelPart)
	if len(models) == 0 {
		return torn("%smp_rank_00_model_states.pt is missing", prefix)
	}
	if d := c.whole(models[0]); d != nil {
		return d
	}
	_, end := c.structure(models[0], 256<<10)
	if n, ok := content.NumberAfter(end, "global_steps"); ok && !c.stepKnown {
		c.step, c.stepKnown = n, true
	}
	optimizerFiles := c.matching(prefix, optimizerPart)
	states, optimizers := gridOf(prefix, models, modelPart), gridOf(prefix, optimizerFiles, optimizerPart)
	if len(optimizers.there) == 0 && !c.hasUnpartitionedOptimizer(prefix, models[0]) {
		return torn("%szero_pp_rank_0_mp_rank_00_optim_states.pt is missing, and no other file has the state of the optimizer", prefix)
	}
	modelRanks, hasModelRanks := content.NumberAfter(end, "mp_world_size")
	if !hasModelRanks && optimizers.mayNumberSequenceRanks() {
		return unsure("%s does not say whether mp_rank counts parts of the model or of the sequence", models[0].path)
	}
	if modelRanks == 1 { // With Ulysses, DeepSpeed up to 0.19.5 writes the sequence rank as mp_rank.
		states, optimizers = states.byDataRank(), optimizers.byDataRank()
	}
	shards := max(states.model, optimizers.model, int(min(modelRanks, maxFiles)))
	ranks := optimizers.data
	if n, ok := content.NumberAfter(end, "dp_world_size"); ok && ranks > 0 {
		ranks = max(ranks, int(min(n, maxFiles)))
	} else if c.look.o.Ranks > 0 && ranks > 0 {
		ranks = max(ranks, c.look.o.Ranks/shards)
	}
	if states.partitioned && optimizers.data < ranks {
		ranks = max(optimizers.data, min(ranks, c.countWriters(end, optimizerFiles[0])))
	}
	if data, model, ok := optimizers.gap(ranks, shards); ok {
		return torn("%szero_pp_rank_%d_mp_rank_%02d_optim_states.pt is missing: %d of %d parts of the optimizer are there",
			prefix, data, model, len(optimizers.there), ranks*shards)
	}
	if states.data > 1 || states.partitioned { // the third stage of ZeRO splits the model too
		states.data = ranks
	}
	if _, model, ok := states.gap(max(states.data, 1), shards); ok {
		return torn("%s…mp_rank_%02d_model_states.pt is missing: %d of %d parts of the model are there",
			prefix, model, len(states.there), max(states.data, 1)*shards)
	}
	// Opening the files of all ranks is slow, so it comes after what their names tell.
	if d := c.allWhole(c.matching(prefix, lazyregexp.New(`\.pt$`))); d != nil {
		return d
	}
	return c.checkAgainstPrevious(prefix, layerPart)
}

// countWriters returns how many data-parallel ranks save with the third stage of ZeRO; maxFiles if the files do not say. With MiCS, only
// the first shard group saves. The model's state has its size unless the configuration was given as a path.
func (c *candidate) countWriters(modelState []byte, optimizer file) int {
	n, _ := content.NumberAfter(modelState, "mics_shard_size")
	if n == 0 {
		head, _ := c.structure(optimizer, 64<<10)
		n, _ = content.NumberAfter(head, "partition_count")
	}
	return int(min(cmp.Or(n, maxFiles), maxFiles))
}

// hasUnpartitionedOptimizer tells whether the optimizer was saved without ZeRO: in the state of the model, or with experts in
// files of its own. With ZeRO or bf16 these files hold None in its place.
func (c *candidate) hasUnpartitionedOptimizer(prefix string, model file) bool {
	holder := model
	if experts := c.matching(prefix, expertOptimizerPart); len(experts) > 0 {
		holder = experts[0]
	}
	return !c.lacks(holder, "param_groups")
}

// grid is which parts are there, by data-parallel and model-parallel rank.
type grid struct {
	there       map[[2]int]bool
	data, model int  // one more than the highest rank
	partitioned bool // parts have a data-parallel rank
}

// gridOf reads the ranks from the names of parts: the first group of the expression is the data-parallel one, if there is any.
func gridOf(prefix string, files []file, re *lazyregexp.Regexp) grid {
	g := grid{there: map[[2]int]bool{}}
	for _, f := range files {
		m := re.FindStringSubmatch(strings.TrimPrefix(f.path, prefix))
		data, err := strconv.Atoi(m[1])
		model, _ := strconv.Atoi(m[2])
		g.there[[2]int{data, model}] = true
		g.data, g.model, g.partitioned = max(g.data, data+1), max(g.model, model+1), g.partitioned || err == nil
	}
	return g
}

// mayNumberSequenceRanks reports whether every data-parallel rank has one part, although there are several model-parallel ranks.
func (g grid) mayNumberSequenceRanks() bool {
	return g.model > 1 && len(g.there) == g.data && len(g.byDataRank().there) == g.data
}

// byDataRank returns the grid without its model-parallel ranks.
func (g grid) byDataRank() grid {
	merged := grid{there: map[[2]int]bool{}, data: g.data, model: min(g.model, 1), partitioned: g.partitioned}
	for ranks := range g.there {
		merged.there[[2]int{ranks[0], 0}] = true
	}
	return merged
}

// gap returns the first rank whose part is missing.
func (g grid) gap(data, model int) (int, int, bool) {
	if len(g.there) < data*model {
		for d := range data {
			for m := range model {
				if !g.there[[2]int{d, m}] {
					return d, m, true
				}
			}
		}
	}
	return 0, 0, false
}
