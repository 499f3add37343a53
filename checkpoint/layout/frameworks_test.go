package layout

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// wantVerdict fails the test unless the checkpoint has the verdict, with a reason that contains the given text.
func (t *tree) wantVerdict(test *testing.T, o Options, path string, verdict apiv1.CheckpointVerdict, reason string) {
	test.Helper()
	found := t.look(o)
	for _, f := range found {
		if f.Path == path && f.Verdict == verdict && strings.Contains(f.Reason, reason) {
			return
		}
	}
	test.Errorf("want %s to be %v (%q):%s", path, verdict, reason, describe(found))
}

func TestTrainerStateMayHoldNonFiniteNumbers(t *testing.T) {
	tree := newTree()
	dir := shapeOf("Trainer").save(tree, 100)
	tree.text(dir+"/trainer_state.json", `{"best_metric": -Infinity, "global_step": 100, "log_history": [{"grad_norm": Infinity, "loss": NaN}]}`)
	tree.wantVerdict(t, Options{}, dir, complete, "")
}

func (t *tree) remove(names ...string) {
	for _, name := range names {
		for _, f := range t.within(name) {
			delete(t.MapFS, f)
		}
	}
}

// truncate cuts a file to a length and keeps its time.
func (t *tree) truncate(name string, length int) { t.MapFS[name].Data = t.MapFS[name].Data[:length] }

// addKey adds the key of a stored object to a .metadata.
func (t *tree) addKey(name, key string) {
	data := t.MapFS[name].Data
	t.MapFS[name].Data = fmt.Appendf(data[:len(data)-1], "\x8c%c%s.", len(key), key)
}

// TestVerdictsFollowTheFrameworksLoaders changes the checkpoint of step 200, which is saved alone or after that of step 100.
func TestVerdictsFollowTheFrameworksLoaders(t *testing.T) {
	zeroParts := func(t *tree, dir string) (parts []string) {
		for _, f := range t.within(dir) {
			if strings.HasSuffix(f, "_optim_states.pt") {
				parts = append(parts, f)
			}
		}
		return parts
	}
	withoutZeRO := func(t *tree, dir string, state ...pair) {
		t.remove(dir)
		t.write(dir+"/mp_rank_00_model_states.pt", saved(append(state, pair{"dp_world_size", 8}, pair{"mp_world_size", 1})...))
	}
	legacyMegatron := func(t *tree, dir string, arguments ...pair) {
		t.remove(dir)
		t.write(dir+"/mp_rank_00/model_optim_rng.pt", saved(arguments...))
	}
	for _, c := range []struct {
		shape, name string
		// both is applied to each checkpoint after its save, change to the last one only.
		both, change func(t *tree, dir string)
		verdict      apiv1.CheckpointVerdict
		reason       string
	}{
		{shape: "DCP", name: "a rank had nothing to save", verdict: complete, change: func(t *tree, dir string) { t.text(dir+"/__2_0.distcp", "") }},
		{shape: "DCP", name: "a torn shard is left from an earlier save", verdict: complete, change: func(t *tree, dir string) { t.write(dir+"/__2_0.distcp", shard()[:99]) }},
		{shape: "DCP", name: "a named shard is empty", verdict: partial, reason: "has 0 bytes", change: func(t *tree, dir string) { t.truncate(dir+"/__1_0.distcp", 0) }},
		{shape: "DCP", name: "the state beside the shards is torn", verdict: partial, reason: "loader.pt is torn", change: func(t *tree, dir string) { t.write(dir+"/loader.pt", saved()[:99]) }},
		{shape: "torchtitan", name: "a thread had nothing to save", verdict: complete, change: func(t *tree, dir string) { t.text(dir+"/__0_1.distcp", "") }},
		{shape: "NeMo 2", name: "a thread had nothing to save", verdict: complete, change: func(t *tree, dir string) { t.text(dir+"/weights/__0_1.distcp", "") }},
		{shape: "NeMo AutoModel", name: "the step scheduler is torn", verdict: partial, reason: "is torn", change: func(t *tree, dir string) { t.write(dir+"/step_scheduler.pt", saved()[:99]) }},
		{
			shape: "NeMo AutoModel", name: "a rank's weights are lost", verdict: unknown, reason: "shard-00002",
			both:   func(t *tree, dir string) { t.write(dir+"/model/shard-00002.safetensors", safetensorsOf()) },
			change: func(t *tree, dir string) { t.remove(dir + "/model/shard-00002.safetensors") },
		},

		{shape: "Megatron-Core", name: "torch_dcp and fsdp_dtensor", verdict: complete, change: func(t *tree, dir string) { t.remove(dir+"/metadata.json", dir+"/common.pt") }},
		{shape: "Megatron-Core", name: "torch_dcp before the tracker", verdict: partial, reason: "says 0", change: func(t *tree, dir string) {
			t.remove(dir+"/metadata.json", dir+"/common.pt")
			t.distributed("iter_0000000")
			t.text(tracker, "0")
		}},
		{shape: "Megatron-Core", name: "torch_dcp without .metadata", verdict: partial, reason: ".metadata is missing", change: func(t *tree, dir string) {
			t.remove(dir+"/metadata.json", dir+"/common.pt", dir+"/.metadata")
		}},
		{shape: "Megatron-Core", name: "the common state is among the shards", verdict: complete, change: func(t *tree, dir string) {
			t.addKey(dir+"/.metadata", "common_state/shard_0_1")
			t.remove(dir + "/common.pt")
		}},
		{shape: "Megatron-Core", name: "torch_dist without metadata.json", verdict: partial, reason: "metadata.json is missing", change: func(t *tree, dir string) {
			t.addKey(dir+"/.metadata", "common_state/shard_0_1")
			t.remove(dir+"/metadata.json", dir+"/common.pt")
		}},
		{shape: "Megatron-Core", name: "common.pt is lost", verdict: partial, reason: "common.pt is missing", change: func(t *tree, dir string) {
			t.addKey(dir+"/.metadata", "rng_state/shard_0.0_1.1")
			t.remove(dir + "/common.pt")
		}},
		{shape: "Megatron-Core", name: "data loaders saved beside the shards", verdict: complete, change: func(t *tree, dir string) {
			t.write(dir+"/mp_rank_00/train_dataloader_dprank000.pt", saved())
		}},
		{shape: "Megatron-LM", name: "one rank", verdict: complete, change: func(t *tree, dir string) {
			legacyMegatron(t, dir, pair{"tensor_model_parallel_size", 1}, pair{"use_distributed_optimizer", false})
		}},
		{shape: "Megatron-LM", name: "the last rank is lost", verdict: partial, reason: "instead of 2", change: func(t *tree, dir string) {
			legacyMegatron(t, dir, pair{"tensor_model_parallel_size", 2})
		}},
		{shape: "Megatron-LM", name: "the distributed optimizer is lost", verdict: partial, reason: "distrib_optim.pt is missing", change: func(t *tree, dir string) {
			legacyMegatron(t, dir, pair{"use_distributed_optimizer", true})
		}},

		{shape: "DeepSpeed", name: "all ZeRO partitions are lost", verdict: partial, reason: "optim_states.pt is missing", change: func(t *tree, dir string) { t.remove(zeroParts(t, dir)...) }},
		{shape: "Trainer with DeepSpeed", name: "all ZeRO partitions are lost", verdict: partial, reason: "optim_states.pt is missing", change: func(t *tree, dir string) { t.remove(zeroParts(t, dir)...) }},
		{shape: "Lightning with DeepSpeed", name: "all ZeRO partitions are lost", verdict: partial, reason: "optim_states.pt is missing", change: func(t *tree, dir string) { t.remove(zeroParts(t, dir)...) }},
		{shape: "DeepSpeed", name: "without ZeRO", verdict: complete, change: func(t *tree, dir string) { withoutZeRO(t, dir, pair{"param_groups", 1}) }},
		{shape: "DeepSpeed", name: "experts without ZeRO", verdict: complete, change: func(t *tree, dir string) {
			withoutZeRO(t, dir)
			t.write(dir+"/expp_rank_0_mp_rank_00_optim_states.pt", saved(pair{"param_groups", 1}))
		}},
		{
			shape: "DeepSpeed", name: "a pipeline layer is lost", verdict: unknown, reason: "which global_step100 has",
			both:   func(t *tree, dir string) { t.write(dir+"/layer_01-model_00-model_states.pt", saved()) },
			change: func(t *tree, dir string) { t.remove(dir + "/layer_01-model_00-model_states.pt") },
		},

		{shape: "Trainer", name: "the scheduler is lost", verdict: partial, reason: "scheduler.pt is missing", change: func(t *tree, dir string) { t.remove(dir + "/scheduler.pt") }},
		{shape: "Trainer", name: "the index is lost", verdict: partial, reason: "index.json is missing", change: func(t *tree, dir string) { t.remove(dir + "/model.safetensors.index.json") }},
		{shape: "Trainer", name: "the configuration is torn", verdict: partial, reason: "config.json is torn", change: func(t *tree, dir string) { t.truncate(dir+"/config.json", 1) }},
		{shape: "Trainer", name: "a file of the user's", verdict: complete, change: func(t *tree, dir string) { t.text(dir+"/vocabulary.bin", "words") }},
		{shape: "Trainer", name: "named adapters", verdict: complete, change: func(t *tree, dir string) {
			t.remove(dir+"/model-00001-of-00002.safetensors", dir+"/model-00002-of-00002.safetensors", dir+"/model.safetensors.index.json")
			t.write(dir+"/policy/adapter_model.safetensors", safetensorsOf())
		}},
		{shape: "Trainer", name: "FSDP's copy of the model is lost", verdict: partial, reason: "pytorch_model_fsdp is missing", change: func(t *tree, dir string) {
			t.remove(dir + "/optimizer.pt")
			t.write(dir+"/optimizer.bin", saved())
		}},
		{shape: "Trainer with DeepSpeed", name: "a generator's state is torn", verdict: partial, reason: "rng_state_0.pth is torn", change: func(t *tree, dir string) {
			t.write(dir+"/rng_state_0.pth", saved()[:99])
		}},

		{shape: "Accelerate", name: "a save over it goes on", verdict: unknown, reason: "newer than random_states_0.pkl", change: func(t *tree, dir string) {
			t.pause()
			t.write(dir+"/optimizer.bin", saved())
		}},
		{shape: "Accelerate", name: "the first of two models is lost", verdict: partial, reason: "model number 0", change: func(t *tree, dir string) {
			t.write(dir+"/model_1.safetensors", safetensorsOf())
			t.remove(dir + "/model.safetensors")
		}},
		{
			shape: "Accelerate", name: "a registered object is lost", verdict: unknown, reason: "custom_checkpoint_0.pkl is missing",
			both:   func(t *tree, dir string) { t.write(dir+"/custom_checkpoint_0.pkl", saved()) },
			change: func(t *tree, dir string) { t.remove(dir + "/custom_checkpoint_0.pkl") },
		},
		{shape: "Accelerate", name: "the user's files have the step in their name", verdict: complete, both: func(t *tree, dir string) {
			t.write(dir+"/model_"+strings.TrimPrefix(path.Base(dir), "checkpoint_")+".pt", saved())
		}},
	} {
		t.Run(c.shape+"/"+c.name, func(t *testing.T) {
			tree, s := newTree(), shapeOf(c.shape)
			if c.both != nil {
				c.both(tree, s.save(tree, 100))
				tree.pause()
			}
			dir := s.save(tree, 200)
			if c.both != nil {
				c.both(tree, dir)
			}
			if c.change != nil {
				c.change(tree, dir)
			}
			tree.wantVerdict(t, Options{}, dir, c.verdict, c.reason)
		})
	}
}

func TestALostSchedulerOfAccelerateShowsInTheDirectorysTime(t *testing.T) {
	tree := newTree()
	dir := shapeOf("Accelerate").save(tree, 100)
	tree.MapFS[dir+"/optimizer.bin"].Data = saved(pair{"initial_lr", 1})
	tree.remove(dir + "/scheduler.bin")
	tree.MapFS[dir] = &fstest.MapFile{Mode: fs.ModeDir, ModTime: tree.clock}
	tree.wantVerdict(t, Options{}, dir, complete, "")
	tree.MapFS[dir].ModTime = tree.clock.Add(time.Hour)
	tree.wantVerdict(t, Options{}, dir, unknown, "scheduler.bin is missing")
}

// perRank saves as DCP does with use_collectives=False, with ranks that end minutes apart.
func (t *tree) perRank(dir string, ranks int) {
	for rank := range ranks {
		name := fmt.Sprintf("__%d_0.distcp", rank)
		t.write(path.Join(dir, name), shard())
		t.write(fmt.Sprintf("%s/__%d.metadata", dir, rank), metadata(name))
		t.pause()
	}
}

func TestRanksThatSaveWithoutCollectivesAreCounted(t *testing.T) {
	tree := newTree()
	tree.perRank("run/100", 3)
	memory := newMemory()
	tree.wantVerdict(t, Options{Memory: memory}, "run/100", unknown, "3 ranks saved without collectives")
	tree.wantVerdict(t, Options{LikelyRanks: 3}, "run/100", complete, "")
	tree.wantVerdict(t, Options{LikelyRanks: 4}, "run/100", unknown, "3 ranks")
	tree.wantVerdict(t, Options{Ranks: 3}, "run/100", complete, "")
	tree.wantVerdict(t, Options{Ranks: 4}, "run/100", partial, "rank 3 did not finish")
	tree.wantVerdict(t, Options{Entered: tree.look(Options{})[0].Manifest}, "run/100", complete, "")

	tree.perRank("run/200", 2) // the last rank's files are missing
	tree.wantVerdict(t, Options{Memory: memory}, "run/100", complete, "")
	tree.wantVerdict(t, Options{}, "run/200", unknown, "2 ranks")

	tree.perRank("run/200", 3)
	tree.wantVerdict(t, Options{}, "run/200", complete, "")
	tree.write("run/200/__1_0.distcp", shard())
	tree.wantVerdict(t, Options{}, "run/200", unknown, "newer than __1.metadata")
	for _, rank := range []string{"0", "1", "2"} {
		tree.perRank("run/200", 3)
		tree.remove("run/200/__" + rank + ".metadata")
		tree.wantVerdict(t, Options{}, "run/200", partial, "rank "+rank+" did not finish")
	}
}

func TestATrainerStateWithAHugeHistoryIsRead(t *testing.T) {
	tree := newTree()
	dir := shapeOf("Trainer").save(tree, 100)
	const entry = "    {\n      \"loss\": NaN\n    },\n"
	name := dir + "/" + trainerState
	tree.text(name, "{\n  \"global_step\": 100,\n  \"log_history\": [\n"+strings.Repeat(entry, maxMarker/len(entry)+9)+"    {}\n  ]\n}\n")
	tree.wantVerdict(t, Options{}, dir, complete, "")
	tree.truncate(name, len(tree.MapFS[name].Data)-len(entry))
	tree.wantVerdict(t, Options{}, dir, partial, "not valid JSON")
}

func TestADeclaredCheckpointMayHaveEmptyFiles(t *testing.T) {
	tree := newTree()
	tree.text("mine/DONE", "")
	declare := Options{Only: "mine", Format: apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED}
	tree.wantVerdict(t, declare, "mine", partial, "is empty")
	tree.text("mine/state", "1")
	tree.wantVerdict(t, declare, "mine", complete, "")
}

// orbaxSample copies a checkpoint from testdata, which Orbax 0.11.39 wrote in the scenarios of e2e/training/frameworks.
func orbaxSample(t *testing.T, name, dir string) *tree {
	t.Helper()
	tree, sample := newTree(), os.DirFS("testdata/orbax/"+name)
	err := fs.WalkDir(sample, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := fs.ReadFile(sample, name)
		tree.write(path.Join(dir, name), data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

func TestOrbaxNeedsEveryFileThatItsMetadataLists(t *testing.T) {
	// Restoring does without these. Of the files of a process, the large ones hold values, and the others its own tree.
	optional := regexp.MustCompile(`/(_CHECKPOINT_METADATA|_sharding|array_metadatas/.*)$`)
	for _, sample := range []string{"v1", "zarr2", "zarr3"} {
		whole := orbaxSample(t, sample, "4")
		whole.wantVerdict(t, Options{}, "4", complete, "")
		for name, f := range whole.MapFS {
			if len(f.Data) == 0 || ocdbtOfProcess.MatchString(name) && len(f.Data) < 1024 {
				continue
			}
			t.Run(sample+"/"+name, func(t *testing.T) {
				tree := orbaxSample(t, sample, "4")
				for _, length := range []int{len(f.Data) / 2, 0} {
					tree.truncate(name, length)
					tree.wantVerdict(t, Options{}, "4", partial, "")
				}
				neededByV1 := sample == "v1" && path.Base(name) == orbaxStepMetadata
				if neededByV1 || !optional.MatchString(name) {
					tree.remove(name)
					tree.wantVerdict(t, Options{}, "4", partial, "")
				}
			})
		}
	}
}

func TestOrbaxWithoutItsDataDirectoriesIsPartial(t *testing.T) {
	for _, dir := range []string{"4/pytree/d", "4/pytree/ocdbt.process_0", "4/pytree"} {
		tree := orbaxSample(t, "v1", "4")
		tree.remove(dir)
		tree.wantVerdict(t, Options{}, "4", partial, "is missing")
	}
}

func TestAnUnreadableDataFileOfOrbaxIsNotCalledTorn(t *testing.T) {
	tree := orbaxSample(t, "v1", "4")
	for _, name := range append(tree.within("4/pytree/d"), "4/pytree/manifest.ocdbt") {
		if found := Judge(locked{tree.MapFS, name}, Options{Root: "/r", Now: now}); len(found) != 1 || !found[0].Unread {
			t.Errorf("%s cannot be read:%s", name, describe(found))
		}
	}
}
