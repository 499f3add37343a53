//go:build integration

package bigsaves

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// shape is a framework's layout. The numbers and names of its files are real, and their contents as short as they can be.
type shape struct {
	name, directory string
	// writeShards writes what the ranks save, and finish the marks of a complete save.
	writeShards, finish func(*save)
}

var (
	megatron = shape{"megatron", "iter_%07d", func(s *save) { s.writeShards(2) }, func(s *save) {
		s.write("common.pt", archive(0))
		s.writeMetadata()
		s.write("metadata.json", []byte(`{"sharded_backend": "torch_dist"}`))
		s.write("../latest_checkpointed_iteration.txt", fmt.Append(nil, s.step))
	}}
	shapes = []shape{
		{"dcp", "step_%d", func(s *save) { s.writeShards(1) }, (*save).writeMetadata},
		megatron,
		{"zero", "global_step%d", func(s *save) {
			s.linkEach("zero_pp_rank_%d_mp_rank_00_model_states.pt", s.ranks)
		}, func(s *save) {
			s.linkEach("bf16_zero_pp_rank_%d_mp_rank_00_optim_states.pt", s.ranks)
			s.write("../latest", []byte(filepath.Base(s.dir)))
		}},
		{"trainer", "checkpoint-%d", func(s *save) { s.linkEach("rng_state_%d.pth", s.ranks) }, func(s *save) {
			for _, name := range []string{"pytorch_model.bin", "optimizer.pt", "scheduler.pt", "training_args.bin"} {
				s.write(name, archive(0))
			}
			s.write("trainer_state.json", fmt.Appendf(nil, `{"global_step": %d}`, s.step))
		}},
		{"orbax", "%d", func(s *save) {
			const ranksPerHost = 8
			s.write("_CHECKPOINT_METADATA", []byte(`{"item_handlers": {"default": "orbax.StandardCheckpointHandler"}}`))
			s.linkEach("default/ocdbt.process_%d/d/0123456789abcdef0123456789abcdef", s.ranks/ranksPerHost)
			s.linkEach("default/ocdbt.process_%d/manifest.ocdbt", s.ranks/ranksPerHost)
		}, func(s *save) {
			s.write("default/manifest.ocdbt", []byte("\x0c\xdb\x3a\x2amanifest")) // Muster does not walk this version of it.
			s.write("default/_METADATA", []byte(`{"tree_metadata": {"opt_state": {}}}`))
		}},
	}
)

// save is a checkpoint that is being written.
type save struct {
	t           *testing.T
	dir         string
	step, ranks int
	// metadataGiB, unless it is 0, is the size to which the records of the metadata are repeated.
	metadataGiB int
	shards      []string
}

func (s *save) write(name string, data []byte) {
	path := filepath.Join(s.dir, name)
	fatal.On(s.t, os.MkdirAll(filepath.Dir(path), 0o755))
	fatal.On(s.t, os.WriteFile(path, data, 0o644))
}

// linkEach makes numbered hard links to one archive, and returns their names.
func (s *save) linkEach(format string, count int) []string {
	names := []string{fmt.Sprintf(format, 0)}
	s.write(names[0], archive(s.ranks))
	for i := 1; i < count; i++ {
		names = append(names, fmt.Sprintf(format, i))
		path := filepath.Join(s.dir, names[i])
		fatal.On(s.t, os.MkdirAll(filepath.Dir(path), 0o755))
		fatal.On(s.t, os.Link(filepath.Join(s.dir, names[0]), path))
	}
	return names
}

func (s *save) writeShards(perRank int) {
	for thread := range perRank {
		s.shards = append(s.shards, s.linkEach(fmt.Sprintf("__%%d_%d.distcp", thread), s.ranks)...)
	}
}

// writeMetadata writes about 1 kB of records for each shard, as Megatron-LM does.
func (s *save) writeMetadata() {
	const recordsPerShard = 16
	var records []byte
	size := len(archive(s.ranks))
	for _, shard := range s.shards {
		for range recordsPerShard {
			records = append(appendWords(append(records, "}("...), "relative_path", shard, "offset"), 'K', 0)
			records = append(appendNumber(appendWords(records, "length"), size), 'u')
		}
	}
	parts := []io.Reader{bytes.NewReader(appendWords([]byte("\x80\x02"), "optimizer.state"))}
	for range 1 + s.metadataGiB<<30/len(records) {
		parts = append(parts, bytes.NewReader(records))
	}
	file, err := os.Create(filepath.Join(s.dir, ".metadata"))
	fatal.On(s.t, err)
	_, err = io.Copy(file, io.MultiReader(append(parts, strings.NewReader("."))...))
	fatal.On(s.t, errors.Join(err, file.Close()))
}

func appendWords(pickle []byte, words ...string) []byte {
	for _, word := range words {
		pickle = append(binary.LittleEndian.AppendUint32(append(pickle, 'X'), uint32(len(word))), word...)
	}
	return pickle
}

func appendNumber(pickle []byte, number int) []byte {
	return binary.LittleEndian.AppendUint32(append(pickle, 'J'), uint32(number))
}

// archive is a file of torch.save.
func archive(ranks int) []byte {
	var file bytes.Buffer
	members := zip.NewWriter(&file)
	member, _ := members.CreateHeader(&zip.FileHeader{Name: "archive/data.pkl"}) // Writing to memory does not fail.
	_, _ = member.Write(append(appendNumber(appendWords([]byte("\x80\x02("), "param_groups", "dp_world_size"), ranks), "t."...))
	_ = members.Close()
	return file.Bytes()
}
