package layout

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// look judges a tree after its writer has ended.
func (t *tree) look(o Options) []checkpoint.Found {
	o.Root, o.Now = "/shared/run", now
	return Judge(t.MapFS, o)
}

// resumed returns the path that a job would resume from; empty if from nothing.
func (t *tree) resumed() string {
	var ledger []*apiv1.Checkpoint
	for _, f := range t.look(Options{}) {
		ledger = append(ledger, f.Entry())
	}
	if best := checkpoint.Candidates(ledger, nil); len(best) > 0 {
		return best[0].Path
	}
	return ""
}

func describe(found []checkpoint.Found) string {
	var b strings.Builder
	for _, f := range found {
		fmt.Fprintf(&b, "\n  %s: step %d, %v, %v: %s", f.Path, f.Step, f.Format, f.Verdict, f.Reason)
	}
	return b.String()
}

func TestWholeCheckpointsOfEveryFrameworkAreComplete(t *testing.T) {
	for _, s := range shapes {
		t.Run(s.name, func(t *testing.T) {
			tree := newTree()
			var paths []string
			for _, step := range []int{200, 1000} {
				paths = append(paths, s.save(tree, step))
				tree.pause()
			}
			found := tree.look(Options{})
			if len(found) != 2 {
				t.Fatalf("want two checkpoints:%s", describe(found))
			}
			for i, step := range []uint64{200, 1000} {
				j := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == paths[i] })
				if j < 0 || found[j].Step != step || found[j].Format != s.format || found[j].Verdict != complete || found[j].Reason != "" {
					t.Errorf("%s of step %d:%s", paths[i], step, describe(found))
				}
			}
			if got := tree.resumed(); got != paths[1] {
				t.Errorf("resumed from %q, want %s", got, paths[1])
			}
			if again := tree.look(Options{Format: s.format}); len(again) != 2 {
				t.Errorf("with the format expected:%s", describe(again))
			}
		})
	}
}

// TestATornCheckpointIsNeverChosen damages any file of the newest checkpoint in every way that crashes do: the job resumes from the one before.
func TestATornCheckpointIsNeverChosen(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	ways := map[string]func([]byte) []byte{
		"empty":     func([]byte) []byte { return nil },
		"cut off":   func(b []byte) []byte { return b[:1+r.IntN(len(b)-1)] },
		"last byte": func(b []byte) []byte { return b[:len(b)-1] },
		"zeros":     func(b []byte) []byte { return make([]byte, len(b)) },
		"gone":      nil,
	}
	for _, s := range shapes {
		blind, loose := regexp.MustCompile("^("+s.blind+")$"), regexp.MustCompile("^("+s.loose+")$")
		t.Run(s.name, func(t *testing.T) {
			for range 60 {
				for way, damage := range ways {
					tree := newTree()
					before := s.save(tree, 100)
					tree.pause()
					torn := s.save(tree, 200)
					files := tree.within(torn)
					slices.Sort(files)
					name := files[r.IntN(len(files))]
					inside := strings.TrimPrefix(name, torn+"/")
					if damage == nil {
						if loose.MatchString(inside) || name == torn {
							continue
						}
						delete(tree.MapFS, name)
					} else {
						if blind.MatchString(inside) {
							continue
						}
						tree.MapFS[name].Data = damage(tree.MapFS[name].Data)
					}
					if got := tree.resumed(); got != before {
						t.Fatalf("%s %s: resumed from %q, want %s:%s", name, way, got, before, describe(tree.look(Options{})))
					}
				}
			}
		})
	}
}

// broken are the traps of each layout: what is done after the checkpoints of steps 100 and 200 were saved, the verdict on the second, and
// words of its reason.
var broken = []struct {
	shape, name string
	do          func(t *tree, dir string)
	verdict     apiv1.CheckpointVerdict
	reason      string
}{
	{"DCP", "a save over it goes on, and the old mark is there", func(t *tree, dir string) { t.write(dir+"/__0_0.distcp", shard()) }, unknown, "newer than .metadata"},
	{"DCP", "the mark has its first name", func(t *tree, dir string) {
		t.write(dir+"/.metadata.tmp", metadata())
		delete(t.MapFS, dir+"/.metadata")
	}, partial, ".metadata is missing"},
	{"DCP", "both marks are there", func(t *tree, dir string) { t.write(dir+"/.metadata.tmp", metadata()) }, partial, ".metadata.tmp"},
	{"DCP", "a shard is missing that the mark names", func(t *tree, dir string) { delete(t.MapFS, dir+"/__1_0.distcp") }, partial, "__1_0.distcp is missing"},
	{"torchtitan", "only shards", func(t *tree, dir string) { delete(t.MapFS, dir+"/.metadata") }, partial, ".metadata is missing"},
	{"Megatron-Core", "newer than the tracker", func(t *tree, dir string) { t.text(tracker, "100") }, partial, "says 100"},
	{"Megatron-Core", "the tracker is empty", func(t *tree, dir string) { t.text(tracker, "") }, unknown, "write 200 into it"},
	{"Megatron-Core", "no tracker", func(t *tree, dir string) { delete(t.MapFS, tracker) }, unknown, "is missing"},
	{"Megatron-Core", "not finalised", func(t *tree, dir string) { delete(t.MapFS, dir+"/metadata.json") }, partial, "metadata.json is missing"},
	{"Megatron-Core", "a save over it goes on", func(t *tree, dir string) { t.write(dir+"/__0_0.distcp", shard()) }, unknown, "newer than metadata.json"},
	{"Megatron-LM", "newer than the tracker", func(t *tree, dir string) { t.text(tracker, "100") }, partial, "says 100"},
	{"Megatron-LM", "the tracker is cut off", func(t *tree, dir string) { t.text(tracker, "2") }, unknown, "write 200 into it"},
	{"Megatron-LM", "a rank has not begun", func(t *tree, dir string) {
		delete(t.MapFS, dir+"/mp_rank_01_000/model_optim_rng.pt")
		delete(t.MapFS, dir+"/mp_rank_01_000/distrib_optim.pt")
	}, partial, "instead of 4"},
	{"DeepSpeed", "newer than latest", func(t *tree, dir string) { t.text("latest", "global_step100") }, partial, "says global_step100"},
	{"DeepSpeed", "latest names it, and other ranks still write", func(t *tree, dir string) {
		delete(t.MapFS, dir+"/bf16_zero_pp_rank_1_mp_rank_00_optim_states.pt")
		delete(t.MapFS, dir+"/bf16_zero_pp_rank_1_mp_rank_01_optim_states.pt")
	}, partial, "2 of 4 parts"},
	{"DeepSpeed", "no latest", func(t *tree, dir string) { delete(t.MapFS, "latest") }, unknown, "latest is missing"},
	{"DeepSpeed", "latest is empty", func(t *tree, dir string) { t.text("latest", "") }, unknown, "write global_step200 into it"},
	{"Trainer", "no optimizer state", func(t *tree, dir string) { delete(t.MapFS, dir+"/trainer_state.json") }, partial, "did not finish"},
	{"Trainer", "the state of another step", func(t *tree, dir string) { t.text(dir+"/trainer_state.json", `{"global_step": 100}`) }, partial, "step 100"},
	{"Trainer", "only the model was saved", func(t *tree, dir string) { delete(t.MapFS, dir+"/optimizer.pt") }, partial, "optimizer"},
	{"Trainer", "an index without its files", func(t *tree, dir string) { delete(t.MapFS, dir+"/model-00002-of-00002.safetensors") }, partial, "index.json names"},
	{"Accelerate", "a rank in between has not saved", func(t *tree, dir string) { delete(t.MapFS, dir+"/random_states_0.pkl") }, partial, "random_states_0.pkl"},
	{"NeMo 2", "marked as unfinished", func(t *tree, dir string) { t.text(dir+"-unfinished", "") }, partial, "unfinished"},
	{"NeMo 1", "marked as unfinished", func(t *tree, dir string) { t.text(strings.TrimSuffix(dir, ".ckpt")+"-unfinished", "") }, partial, "unfinished"},
	{"NeMo 2", "only the context", func(t *tree, dir string) {
		for _, f := range t.within(dir + "/weights") {
			delete(t.MapFS, f)
		}
	}, partial, "no checkpoint files"},
	{"NeMo AutoModel", "marked as unfinished", func(t *tree, dir string) { t.text(dir+"/.incomplete", "") }, partial, "unfinished"},
	{"torch.save", "an older form without an end", func(t *tree, dir string) { t.text(dir, "\x80\x02\x8a\nl\xfc\x9cF\xf9 j\xa8P\x19.") }, unknown, "cannot be checked for truncation"},
	{"safetensors in parts", "files without an index", func(t *tree, dir string) { delete(t.MapFS, dir+"/model.safetensors.index.json") }, partial, "did not finish"},
	{"Orbax", "one beside it has a mark", func(t *tree, dir string) { t.text("100/commit_success.txt", "") }, partial, "commit_success.txt is missing"},
}

func TestTheTrapsOfEachFramework(t *testing.T) {
	for _, b := range broken {
		t.Run(b.shape+"/"+b.name, func(t *testing.T) {
			tree, s := newTree(), shapeOf(b.shape)
			before := s.save(tree, 100)
			tree.pause()
			dir := s.save(tree, 200)
			tree.pause()
			b.do(tree, dir)
			found := tree.look(Options{})
			i := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Path == dir })
			if i < 0 || found[i].Verdict != b.verdict || !strings.Contains(found[i].Reason, b.reason) {
				t.Errorf("want %v, %q:%s", b.verdict, b.reason, describe(found))
			}
			if b.name == "no tracker" || b.name == "no latest" {
				return // then nobody can say it of any
			}
			if got := tree.resumed(); got != before {
				t.Errorf("resumed from %q, want %s:%s", got, before, describe(found))
			}
		})
	}
}

func TestLeftoversOfOrbaxAreNotTaken(t *testing.T) {
	tree := newTree()
	shapeOf("Orbax").save(tree, 100)
	tree.text("200.orbax-checkpoint-tmp-17/_CHECKPOINT_METADATA", "{}")
	tree.text("200.orbax-checkpoint-tmp-17/default/d/0", "x")
	if got := tree.resumed(); got != "100" {
		t.Errorf("resumed from %q:%s", got, describe(tree.look(Options{})))
	}
}

func TestEmptyDirectoriesOfCheckpointsArePartial(t *testing.T) {
	for _, name := range []string{"checkpoint-200", "checkpoint_200", "iter_0000200", "global_step200", "step-200"} {
		tree := newTree()
		tree.MapFS[name] = &fstest.MapFile{Mode: fs.ModeDir | 0o755}
		if found := tree.look(Options{}); len(found) != 1 || found[0].Verdict != partial || found[0].Step != 200 {
			t.Errorf("%s:%s", name, describe(found))
		}
	}
}

func TestACheckpointThatChangesIsStillBeingWritten(t *testing.T) {
	for _, s := range shapes {
		tree := newTree()
		s.save(tree, 100)
		tree.clock = now.Add(-5 * time.Second) // the last of its files came a few seconds ago
		s.save(tree, 200)
		for _, writing := range []bool{true, false} {
			found := tree.look(Options{Writing: writing})
			i := slices.IndexFunc(found, func(f checkpoint.Found) bool { return f.Step == 200 })
			if got := found[i]; writing != (got.Verdict == partial && got.Settling && got.Reason == "it is still being written") {
				t.Errorf("%s, a writer lives: %v:%s", s.name, writing, describe(found))
			}
		}
	}
}

func TestABaseModelIsNoCheckpoint(t *testing.T) {
	for name, files := range map[string][]string{
		"a model from a hub":         {"llama/config.json", "llama/model.safetensors", "llama/tokenizer.json", "llama/.gitattributes"},
		"the cache of a hub":         {"models--meta--llama/snapshots/ab12/model.safetensors", "models--meta--llama/blobs/cd34.safetensors"},
		"fetched into a directory":   {"step-0/.cache/huggingface/download/model.safetensors.metadata", "step-0/model.safetensors", "step-0/model.safetensors.index.json"},
		"a clone":                    {"step1000-tokens4B/config.json", "step1000-tokens4B/model.safetensors", "step1000-tokens4B/.gitattributes"},
		"a part of what was fetched": {".cache/huggingface/download/checkpoint-900/model.safetensors.metadata", "checkpoint-900/model.safetensors", "checkpoint-900/trainer_state.json"},
		"a file that was fetched":    {".cache/huggingface/download/lora-step-900.safetensors.metadata", "lora-step-900.safetensors"},
		"the result of the Trainer":  {"out/config.json", "out/model.safetensors", "out/training_args.bin", "out/trainer_state.json"},
		"weights":                    {"resnet50.pt", "vae.safetensors", "pytorch_model.bin", "dataset.pt"},
	} {
		tree := newTree()
		for _, f := range files {
			tree.write(f, safetensorsOf())
		}
		if strings.HasPrefix(name, "the result") {
			shapeOf("Trainer").save(tree, 100)
		}
		for _, f := range tree.look(Options{}) {
			if f.Path != "out/checkpoint-100" {
				t.Errorf("%s: %s", name, describe([]checkpoint.Found{f}))
			}
		}
	}
}

func TestTrainingMaySaveBesideAModelThatWasFetched(t *testing.T) {
	for _, name := range []string{"torch.save", "Trainer", "torchtitan", "safetensors"} {
		tree := newTree()
		tree.text(".cache/huggingface/download/model.safetensors.metadata", "x")
		tree.text("out/.cache/huggingface/download/model.safetensors.metadata", "x")
		tree.write("model.safetensors", safetensorsOf())
		tree.write("out/model.safetensors", safetensorsOf())
		if want, got := shapeOf(name).save(tree, 100), tree.resumed(); got != want {
			t.Errorf("%s: resumed from %q:%s", name, got, describe(tree.look(Options{})))
		}
	}
}

func TestAModelWithoutAnOptimizerIsNotTakenForACheckpoint(t *testing.T) {
	for _, name := range []string{"sd-v1-4.ckpt", "dino_pretrain_full_checkpoint.pth", "faster_rcnn_epoch_24.pth"} {
		tree := newTree()
		before := shapeOf("torch.save").save(tree, 100)
		tree.write(name, saved(pair{"global_step", 470000}, pair{"state_dict", "x"}))
		if got := tree.resumed(); got != before {
			t.Errorf("%s: resumed from %q:%s", name, got, describe(tree.look(Options{})))
		}
	}
}

func TestWhatLooksLikeACheckpointOfTheFrameworkAndIsNone(t *testing.T) {
	tree, s := newTree(), shapeOf("Megatron-Core")
	tree.distributed("release")
	tree.text("release/metadata.json", `{"sharded_backend": "torch_dist"}`)
	tree.text(tracker, "release")
	if got := tree.resumed(); got != "" {
		t.Errorf("a converted model is resumed from: %q:%s", got, describe(tree.look(Options{})))
	}
	if want, got := s.save(tree, 100), tree.resumed(); got != want {
		t.Errorf("resumed from %q:%s", got, describe(tree.look(Options{})))
	}
	tree = newTree()
	before := shapeOf("torchtitan").save(tree, 100)
	tree.distributed("checkpoint/ft-replica-0/step-200")
	if got := tree.resumed(); got != before {
		t.Errorf("a replica's place in the data is resumed from: %q:%s", got, describe(tree.look(Options{})))
	}
}

func TestWhatIsOlderThanTheJobIsLeftOut(t *testing.T) {
	tree := newTree()
	tree.write("old-step-5.pt", saved())
	tree.pause()
	since := tree.clock
	tree.write("new-step-3.pt", saved())
	if found := tree.look(Options{Since: since}); len(found) != 1 || found[0].Path != "new-step-3.pt" {
		t.Errorf("since %v:%s", since, describe(found))
	}
}

func TestLayoutsOfOnesOwnAreUnknown(t *testing.T) {
	for name, files := range map[string][]string{
		"step_100":                      {"step_100/model.pt", "step_100/optim.pt"},
		"global_step_100":               {"global_step_100/actor/model_world_size_2_rank_0.pt", "global_step_100/actor/model_world_size_2_rank_1.pt"},
		"snapshots/step_100_rank_00.pt": {"snapshots/step_100_rank_00.pt"},
	} {
		tree := newTree()
		for _, f := range files {
			tree.write(f, saved())
		}
		if found := tree.look(Options{}); len(found) != 1 || found[0].Path != name || found[0].Verdict != unknown || found[0].Step != 100 {
			t.Errorf("%s:%s", name, describe(found))
		}
		tree.MapFS[files[0]].Data = saved()[:900]
		if found := tree.look(Options{}); found[0].Verdict != partial {
			t.Errorf("%s, torn:%s", name, describe(found))
		}
	}
}

func TestMissingRanksAreNoticedIfTheirNumberIsKnown(t *testing.T) {
	tree := newTree()
	shapeOf("Accelerate").save(tree, 100)
	if found := tree.look(Options{Ranks: 8}); found[0].Verdict != partial || !strings.Contains(found[0].Reason, "2 of 8 ranks") {
		t.Errorf("2 of 8 ranks:%s", describe(found))
	}
}

func TestLinksAreFollowedOnce(t *testing.T) {
	tree := newTree()
	dir := shapeOf("torchtitan").save(tree, 100)
	link := func(name, target string) {
		tree.MapFS[name] = &fstest.MapFile{Data: []byte(target), Mode: fs.ModeSymlink | 0o777, ModTime: now}
	}
	link("checkpoint/latest-step-9", "step-100")
	link("checkpoint/best-step-9", "/shared/run/"+dir)
	link("checkpoint/gone-step-9", "nowhere")
	if found := tree.look(Options{}); len(found) != 1 {
		t.Errorf("aliases are listed:%s", describe(found))
	}
	inside := shapeOf("Trainer").save(tree, 7)
	link(inside+"/optimizer.pt", "../nowhere")
	if found := tree.look(Options{Only: "out"}); len(found) != 1 || found[0].Verdict != partial {
		t.Errorf("a file is a link that leads nowhere:%s", describe(found))
	}
}

// locked is a file system on which some names can't be read.
type locked struct {
	fstest.MapFS
	name string
}

func (l locked) Open(name string) (fs.File, error) {
	if name == l.name {
		return nil, &fs.PathError{Op: "open", Path: name, Err: errors.New("input/output error")}
	}
	return l.MapFS.Open(name)
}

func (l locked) ReadDir(name string) ([]fs.DirEntry, error) {
	if name == l.name {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	}
	return l.MapFS.ReadDir(name)
}

func TestWhatCantBeReadIsNotCalledTorn(t *testing.T) {
	tree := newTree()
	dir := shapeOf("Trainer").save(tree, 100)
	for _, name := range []string{".", "out", dir, dir + "/optimizer.pt", dir + "/trainer_state.json", dir + "/model-00001-of-00002.safetensors"} {
		found := Judge(locked{tree.MapFS, name}, Options{Root: "/r", Now: now})
		if len(found) != 1 || !found[0].Unread || found[0].Verdict != unknown || !strings.Contains(found[0].Reason, "can't be read") {
			t.Errorf("%s can't be read:%s", name, describe(found))
		}
	}
}

func TestTheManifestChangesWithTheCheckpointOnly(t *testing.T) {
	for _, s := range shapes {
		tree := newTree()
		dir := s.save(tree, 100)
		manifest := func() string { return tree.look(Options{})[0].Manifest }
		before := manifest()
		tree.text(path.Dir(dir)+"/notes.txt", "x")
		if s.format != orbax && dir != path.Base(dir) && !strings.Contains(path.Base(dir), ".") {
			tree.text(dir+"/eval_results.txt", "x")
		}
		if manifest() != before {
			t.Errorf("%s: a file beside it changes the manifest", s.name)
		}
		for _, f := range tree.within(dir) {
			if strings.HasSuffix(f, ".pt") || strings.HasSuffix(f, ".distcp") || strings.HasSuffix(f, "tensors") {
				tree.MapFS[f].ModTime = tree.MapFS[f].ModTime.Add(2 * time.Second)
				if manifest() == before {
					t.Errorf("%s: a change of %s does not change the manifest", s.name, f)
				}
				break
			}
		}
	}
}

func TestADeclaredCheckpointIsNotJudged(t *testing.T) {
	tree := newTree()
	tree.text("mine/a", "1")
	tree.text("mine/b", "")
	const format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
	found := tree.look(Options{Only: "mine", Format: format})
	if len(found) != 1 || found[0].Format != format || found[0].Bytes != 1 || found[0].Path != "mine" {
		t.Fatalf("%s", describe(found))
	}
	delete(tree.MapFS, "mine/b")
	if again := tree.look(Options{Only: "mine", Format: format}); again[0].Manifest == found[0].Manifest {
		t.Error("a file is gone, and the manifest is the same")
	}
	tree.MapFS["none/below"] = &fstest.MapFile{Mode: fs.ModeDir | 0o755}
	if empty := tree.look(Options{Only: "none", Format: format}); len(empty) != 1 || empty[0].Verdict != partial || empty[0].Reason != "it contains no files" {
		t.Errorf("an empty directory:%s", describe(empty))
	}
	if gone := tree.look(Options{Only: "yours", Format: format}); len(gone) != 0 {
		t.Errorf("nothing is there:%s", describe(gone))
	}
}

func TestStepsAreReadFromNames(t *testing.T) {
	for name, want := range map[string]int{
		"step-100": 100, "global_step7": 7, "iter_0000042": 42, "checkpoint-500": 500, "epoch=3-step=1200.ckpt": 1200, "1000": 1000, "params_20": 20,
		"epoch_3_step_40": 40, "ckpt_8.pth.tar": 8, "Epoch12.pt": 12, "model--val_loss=2.31-step=99-consumed_samples=800.0-last": 99,
		"last.ckpt": -1, "hpc_ckpt_3.ckpt": -1, "llama-7b": -1, "best-loss=0.53.ckpt": -1, "step-99999999999999999999999": -1,
	} {
		got, ok := stepInName(name)
		if ok != (want >= 0) || ok && got != uint64(want) {
			t.Errorf("%s: %d, %v; want %d", name, got, ok, want)
		}
	}
}

// TestADeclaredDirectoryIsNoCheckpoint: what is in it counts, whatever it is called.
func TestADeclaredDirectoryIsNoCheckpoint(t *testing.T) {
	for _, name := range []string{"ckpt-5", "checkpoints-38", "step-7", "iter_0000100", "checkpoint-9", "global_step3", "42", "run.ckpt"} {
		tree := newTree()
		tree.write("a.safetensors", safetensorsOf()) // a model beside the checkpoints, by which the directory looks like one
		tree.write("step-00000600.safetensors", safetensorsOf())
		tree.distributed("step-500")
		o := Options{Root: "/shared/" + name, Now: now, Memory: newMemory()}
		o.Declared = []string{o.Root}
		for range 2 { // the second time by what the first remembered
			found := Judge(tree.MapFS, o)
			if len(found) != 2 || found[0].Path != "step-00000600.safetensors" || found[0].Step != 600 || found[1].Path != "step-500" {
				t.Errorf("%s:%s", name, describe(found))
			}
		}
		if found := Judge(fstest.MapFS{}, o); len(found) != 0 {
			t.Errorf("%s, empty:%s", name, describe(found))
		}
		o.Format = apiv1.CheckpointFormat_CHECKPOINT_FORMAT_DECLARED
		for _, f := range Judge(tree.MapFS, o) {
			if f.Path == "." {
				t.Errorf("%s is taken for a checkpoint that the code declared", name)
			}
		}
	}
}
