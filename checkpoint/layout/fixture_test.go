package layout

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"path"
	"strings"
	"testing/fstest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// now is the time of every test.
var now = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)

// tree is a directory in memory. Files are written one after another, a second each.
type tree struct {
	fstest.MapFS
	clock time.Time
}

func newTree() *tree { return &tree{fstest.MapFS{}, now.Add(-24 * time.Hour)} }

func (t *tree) write(name string, data []byte) {
	t.clock = t.clock.Add(time.Second)
	t.MapFS[name] = &fstest.MapFile{Data: data, Mode: 0o644, ModTime: t.clock}
}

func (t *tree) text(name, data string) { t.write(name, []byte(data)) }

// pause lets time pass between saves.
func (t *tree) pause() { t.clock = t.clock.Add(10 * time.Minute) }

// pair is an entry of a pickled dictionary; the value is a number, a string or a bool.
type pair struct {
	key   string
	value any
}

// Marks of the formats.
const (
	zipEntry       = "PK\x03\x04"
	zipListed      = "PK\x01\x02"
	zipEnd         = "PK\x05\x06"
	zipEnd64       = "PK\x06\x06"
	pickleProtocol = 0x80
	pickleFrame    = 0x95
)

// pickled is a dictionary as Python's pickle writes it in protocol 2, which torch.save uses.
func pickled(pairs ...pair) []byte {
	b := []byte("\x80\x02}q\x00(")
	word := func(s string) {
		b = binary.LittleEndian.AppendUint32(append(b, 'X'), uint32(len(s)))
		b = append(append(b, s...), 'q', 1)
	}
	for _, p := range pairs {
		word(p.key)
		switch v := p.value.(type) {
		case string:
			word(v)
		case bool:
			b = append(b, map[bool]byte{true: 0x88, false: 0x89}[v])
		case int:
			switch {
			case v < 1<<8:
				b = append(b, 'K', byte(v))
			case v < 1<<16:
				b = binary.LittleEndian.AppendUint16(append(b, 'M'), uint16(v))
			default:
				b = binary.LittleEndian.AppendUint32(append(b, 'J'), uint32(v))
			}
		}
	}
	return append(b, "u."...)
}

// saved is a file as torch.save writes it: an archive with the pickled structure, a tensor, and the list at the end in both forms.
func saved(pairs ...pair) []byte {
	var b, list []byte
	entries := 0
	add := func(name string, data []byte) {
		at := len(b)
		b = append(b, zipEntry...)
		b = append(b, make([]byte, 14)...) // version, flags, method, time, checksum
		b = binary.LittleEndian.AppendUint32(b, uint32(len(data)))
		b = binary.LittleEndian.AppendUint32(b, uint32(len(data)))
		b = binary.LittleEndian.AppendUint16(b, uint16(len(name)))
		b = binary.LittleEndian.AppendUint16(b, 5) // an extra field that aligns the data
		b = append(append(append(b, name...), "FB\x01\x00Z"...), data...)
		list = append(list, zipListed...)
		list = append(list, make([]byte, 16)...)
		list = binary.LittleEndian.AppendUint32(list, uint32(len(data)))
		list = binary.LittleEndian.AppendUint32(list, uint32(len(data)))
		list = binary.LittleEndian.AppendUint16(list, uint16(len(name)))
		list = append(list, make([]byte, 12)...)
		list = binary.LittleEndian.AppendUint32(list, uint32(at))
		list = append(list, name...)
		entries++
	}
	add("archive/data.pkl", pickled(pairs...))
	add("archive/data/0", bytes.Repeat([]byte{7}, 600))
	add("archive/version", []byte("3\n"))
	at := len(b)
	b = append(b, list...)
	b = binary.LittleEndian.AppendUint64(append(b, zipEnd64...), 44)
	b = append(b, make([]byte, 12)...)
	for _, n := range []int{entries, entries, len(list), at} {
		b = binary.LittleEndian.AppendUint64(b, uint64(n))
	}
	b = append(append(b, "PK\x06\x07"...), make([]byte, 16)...)
	b = append(append(b, zipEnd...), 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint16(b, uint16(entries))
	b = binary.LittleEndian.AppendUint16(b, uint16(entries))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(list)))
	b = binary.LittleEndian.AppendUint32(b, uint32(at))
	return append(b, 0, 0)
}

// shard is a file of PyTorch's distributed checkpoint: one archive after another.
func shard() []byte { return append(saved(pair{"bytes", 1}), saved(pair{"words", 2})...) }

// metadata is a .metadata that says where two tensors lie in each shard, in frames as of protocol 4. Like Python's it writes a word once and refers to
// it by number after that.
func metadata(shards ...string) []byte {
	memory := map[string]int{}
	var body []byte
	word := func(s string) {
		if n, ok := memory[s]; ok && n < 256 {
			body = append(body, 'h', byte(n))
			return
		} else if ok {
			body = binary.LittleEndian.AppendUint32(append(body, 'j'), uint32(n))
			return
		}
		memory[s] = len(memory)
		body = append(append(append(body, 0x8c, byte(len(s))), s...), 0x94)
	}
	b := []byte{pickleProtocol, 4}
	for _, s := range shards {
		half := uint16(len(shard()) / 2)
		for i := range uint16(2) {
			body = append([]byte(nil), '}', '(')
			word("relative_path")
			word(s)
			word("offset")
			body = binary.LittleEndian.AppendUint16(append(body, 'M'), i*half)
			word("length")
			body = append(binary.LittleEndian.AppendUint16(append(body, 'M'), half), 'u')
			b = append(binary.LittleEndian.AppendUint64(append(b, pickleFrame), uint64(len(body))), body...)
		}
	}
	return append(b, '.')
}

// safetensorsOf is a safetensors file.
func safetensorsOf() []byte {
	header := `{"__metadata__":{"format":"pt"},"a":{"dtype":"F32","shape":[4],"data_offsets":[0,16]},"b":{"dtype":"F32","shape":[2],"data_offsets":[16,24]}}`
	b := binary.LittleEndian.AppendUint64(nil, uint64(len(header)))
	return append(append(b, header...), make([]byte, 24)...)
}

func index(files ...string) []byte {
	weights := map[string]string{}
	for i, f := range files {
		weights[fmt.Sprintf("layer.%d", i)] = f
	}
	data, _ := json.Marshal(map[string]any{"weight_map": weights})
	return data
}

func (t *tree) distributed(dir string) {
	for _, s := range []string{"__0_0.distcp", "__1_0.distcp"} {
		t.write(path.Join(dir, s), shard())
	}
	t.write(path.Join(dir, ".metadata"), metadata("__0_0.distcp", "__1_0.distcp"))
}

func (t *tree) partitions(dir string, step int) {
	for _, m := range []int{0, 1} {
		t.write(fmt.Sprintf("%s/mp_rank_%02d_model_states.pt", dir, m), saved(
			pair{"module", "x"}, pair{"global_steps", step}, pair{"dp_world_size", 2}, pair{"mp_world_size", 2}))
		for d := range 2 {
			t.write(fmt.Sprintf("%s/bf16_zero_pp_rank_%d_mp_rank_%02d_optim_states.pt", dir, d, m), saved())
		}
	}
}

// shape is a way in which a framework saves.
type shape struct {
	name   string
	format apiv1.CheckpointFormat
	// save writes the checkpoint of a step into the root, and returns its path.
	save func(t *tree, step int) string
	// blind are files that may be cut off or gone without anybody noticing, by the path in the checkpoint.
	blind string
	// loose are files that may be gone without harm.
	loose string
}

var shapes = []shape{
	{name: "DCP", format: torchDCP, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("run/%d", step)
		t.distributed(dir)
		return dir
	}},
	{name: "torchtitan", format: torchtitan, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoint/step-%d", step)
		t.distributed(dir)
		return dir
	}},
	{name: "torchtitan's export", format: torchtitan, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoint/step-%d", step)
		t.write(dir+"/model-00001-of-00002.safetensors", safetensorsOf())
		t.write(dir+"/model-00002-of-00002.safetensors", safetensorsOf())
		t.write(dir+"/model.safetensors.index.json", index("model-00001-of-00002.safetensors", "model-00002-of-00002.safetensors"))
		return dir
	}},
	{name: "Megatron-Core", format: megatron, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("iter_%07d", step)
		t.write(dir+"/common.pt", saved())
		t.distributed(dir)
		t.text(dir+"/metadata.json", `{"sharded_backend": "torch_dist", "sharded_backend_version": 1}`)
		t.text(tracker, fmt.Sprint(step))
		return dir
	}, loose: `common\.pt`},
	{name: "Megatron-LM", format: megatron, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("iter_%07d", step)
		for _, rank := range []string{"00_000", "00_001", "01_000", "01_001"} {
			t.write(dir+"/mp_rank_"+rank+"/model_optim_rng.pt", saved())
			t.write(dir+"/mp_rank_"+rank+"/distrib_optim.pt", saved())
		}
		t.text(tracker, fmt.Sprintln(step))
		return dir
	}},
	{name: "DeepSpeed", format: deepspeed, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("global_step%d", step)
		t.partitions(dir, step)
		t.text("latest", dir)
		return dir
	}},
	{name: "Trainer", format: hfTrainer, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("out/checkpoint-%d", step)
		t.write(dir+"/model-00001-of-00002.safetensors", safetensorsOf())
		t.write(dir+"/model-00002-of-00002.safetensors", safetensorsOf())
		t.write(dir+"/model.safetensors.index.json", index("model-00001-of-00002.safetensors", "model-00002-of-00002.safetensors"))
		for _, f := range []string{"optimizer.pt", "scheduler.pt", "rng_state_0.pth", "rng_state_1.pth", "training_args.bin"} {
			t.write(dir+"/"+f, saved())
		}
		t.text(dir+"/config.json", "{}")
		t.text(dir+"/trainer_state.json", fmt.Sprintf(`{"epoch": 1.5, "global_step": %d, "log_history": [{"loss": 2.5}]}`, step))
		return dir
	}, loose: `scheduler\.pt|rng_state.*|training_args\.bin|model\.safetensors\.index\.json|config\.json`, blind: `config\.json`},
	{name: "Trainer with FSDP", format: hfTrainer, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoint-%d", step)
		t.distributed(dir + "/pytorch_model_fsdp_0")
		t.distributed(dir + "/optimizer_0")
		t.text(dir+"/trainer_state.json", fmt.Sprintf(`{"global_step": %d}`, step))
		return dir
	}},
	{name: "Trainer with DeepSpeed", format: hfTrainer, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoint-%d", step)
		t.partitions(fmt.Sprintf("%s/global_step%d", dir, step), step)
		t.text(dir+"/latest", fmt.Sprintf("global_step%d", step))
		t.text(dir+"/trainer_state.json", fmt.Sprintf(`{"global_step": %d}`, step))
		return dir
	}},
	{name: "Accelerate", format: accelerate, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoints/checkpoint_%d", step)
		for _, f := range []string{"model.safetensors", "optimizer.bin", "scheduler.bin", "sampler.bin"} {
			t.write(dir+"/"+f, saved())
		}
		t.write(dir+"/model.safetensors", safetensorsOf())
		t.write(dir+"/random_states_0.pkl", saved())
		t.write(dir+"/random_states_1.pkl", saved())
		return dir
	}, loose: `scheduler\.bin|sampler\.bin|random_states_1\.pkl`},
	{name: "Lightning", format: lightning, save: func(t *tree, step int) string {
		file := fmt.Sprintf("lightning_logs/version_0/checkpoints/epoch=1-step=%d.ckpt", step)
		t.write(file, saved(pair{"epoch", 1}, pair{"global_step", step}, pair{"state_dict", "x"}, pair{"param_groups", 1}))
		return file
	}},
	{name: "Lightning before a requeue", format: lightning, save: func(t *tree, step int) string {
		file := fmt.Sprintf("hpc_ckpt_%d.ckpt", step/100)
		t.write(file, saved(pair{"epoch", 1}, pair{"global_step", step}, pair{"param_groups", 1}))
		return file
	}},
	{name: "Lightning with FSDP", format: lightning, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("epoch=1-step=%d.ckpt", step)
		t.distributed(dir)
		t.write(dir+"/meta.pt", saved(pair{"epoch", 1}, pair{"global_step", step}))
		return dir
	}},
	{name: "Lightning with DeepSpeed", format: lightning, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("epoch=1-step=%d.ckpt", step)
		t.partitions(dir+"/checkpoint", step)
		t.text(dir+"/latest", "checkpoint")
		return dir
	}},
	{name: "NeMo 2", format: nemo, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoints/gpt--val_loss=2.31-step=%d-consumed_samples=%d.0", step, step*8)
		t.text(dir+"/context/io.json", "{}")
		t.write(dir+"/weights/common.pt", saved())
		t.distributed(dir + "/weights")
		t.text(dir+"/weights/metadata.json", `{"sharded_backend": "torch_dist"}`)
		return dir
	}, loose: `weights/common\.pt|context/.*`, blind: `context/.*`},
	{name: "NeMo 1", format: nemo, save: func(t *tree, step int) string {
		file := fmt.Sprintf("megatron_gpt--val_loss=2.31-step=%d-consumed_samples=800.0.ckpt", step)
		t.write(file, saved(pair{"epoch", 0}, pair{"global_step", step}))
		return file
	}},
	{name: "NeMo AutoModel", format: nemo, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("checkpoints/epoch_0_step_%d", step)
		t.write(dir+"/model/shard-00001-model-00001-of-00001.safetensors", safetensorsOf())
		t.distributed(dir + "/optim")
		t.text(dir+"/losses.json", "{}")
		return dir
	}, blind: `losses\.json`, loose: `losses\.json`},
	{name: "Orbax", format: orbax, save: func(t *tree, step int) string {
		dir := fmt.Sprint(step)
		t.text(dir+"/_CHECKPOINT_METADATA", `{"item_handlers": {"default": "x"}, "init_timestamp_nsecs": 1}`)
		t.text(dir+"/default/_METADATA", `{"tree_metadata": {}}`)
		t.text(dir+"/default/manifest.ocdbt", "\x0c\xdb\x3a\x2amanifest")
		t.text(dir+"/default/d/0123abcd", "tensors")
		return dir
	}, blind: `default/(manifest\.ocdbt|d/.*)`, loose: `_CHECKPOINT_METADATA|default/.*`},
	{name: "torch.save", format: torchSave, save: func(t *tree, step int) string {
		file := fmt.Sprintf("ckpt_%d.pt", step)
		t.write(file, saved(pair{"model", "x"}, pair{"param_groups", 1}))
		return file
	}},
	{name: "safetensors", format: safetensors, save: func(t *tree, step int) string {
		file := fmt.Sprintf("lora-step%08d.safetensors", step)
		t.write(file, safetensorsOf())
		return file
	}},
	{name: "safetensors in parts", format: safetensors, save: func(t *tree, step int) string {
		dir := fmt.Sprintf("step_%d", step)
		t.write(dir+"/model-00001-of-00002.safetensors", safetensorsOf())
		t.write(dir+"/model-00002-of-00002.safetensors", safetensorsOf())
		t.write(dir+"/model.safetensors.index.json", index("model-00001-of-00002.safetensors", "model-00002-of-00002.safetensors"))
		return dir
	}},
}

// shapeOf returns the shape of a name.
func shapeOf(name string) shape {
	for _, s := range shapes {
		if s.name == name {
			return s
		}
	}
	panic("no shape " + name)
}

// within returns the paths of the files of a checkpoint, itself if it is a file.
func (t *tree) within(checkpoint string) (files []string) {
	for name := range t.MapFS {
		if name == checkpoint || strings.HasPrefix(name, checkpoint+"/") {
			files = append(files, name)
		}
	}
	return files
}
