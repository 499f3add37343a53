package tensors

import (
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/checkpoint/content"
)

var verdicts = map[string]Verdict{"unknown": Unknown, "finite": Finite, "nan": NaN}

func fileOf(name string, data []byte) File {
	return File{name, int64(len(data)), bytes.NewReader(data)}
}

func contents(f File) []byte {
	data, _ := io.ReadAll(io.NewSectionReader(f.Data, 0, f.Size))
	return data
}

// loadSaved returns the checkpoints that testdata/save.py has written, with PyTorch 2.13, Transformers 5.17, Lightning 2.6 and Orbax.
func loadSaved(t testing.TB) map[string][]File {
	saved := map[string][]File{}
	archives, _ := filepath.Glob("testdata/*.zip")
	for _, name := range archives {
		archive, err := zip.OpenReader(name)
		if err != nil {
			t.Fatal(err)
		}
		defer archive.Close()
		slices.SortFunc(archive.File, func(a, b *zip.File) int { return cmp.Compare(a.Name, b.Name) })
		for _, member := range archive.File {
			if data, err := fs.ReadFile(archive, member.Name); err == nil { // The others are directories.
				parts := strings.SplitN(member.Name, "/", 3)
				checkpoint := path.Join(parts[:2]...)
				saved[checkpoint] = append(saved[checkpoint], fileOf(parts[len(parts)-1], data))
			}
		}
	}
	if len(saved) == 0 {
		t.Fatal("testdata has no checkpoints")
	}
	return saved
}

func TestOnlyDivergedWeightsOfRealFrameworksAreNaN(t *testing.T) {
	for name, files := range loadSaved(t) {
		if want, isCase := verdicts[path.Dir(name)]; isCase && Sample(files, new(Picks), true) != want {
			t.Errorf("%s has the verdict %d", name, Sample(files, new(Picks), true))
		}
	}
}

func TestUnusualNamesCountOnlyInATrainingState(t *testing.T) {
	if got := Sample(loadSaved(t)["nan/unusual-names.pt"], new(Picks), false); got != Unknown {
		t.Errorf("verdict %d", got)
	}
}

func TestShardsAreSampledWithoutHugeMetadata(t *testing.T) {
	saved := loadSaved(t)
	for name, want := range map[string]Verdict{"nan/distributed": NaN, "finite/distributed": Unknown} { // Masks have no names now.
		files := saved[name]
		files[0] = File{Path: ".metadata", Size: 1 << 30}
		if got := Sample(files, new(Picks), true); got != want {
			t.Errorf("%s has the verdict %d", name, got)
		}
	}
}

func TestASampleOfManyLargeFilesReadsLittle(t *testing.T) {
	const plenty = 1 << 30
	large, counter := loadSaved(t)["nan/large.pt"][0], &budget{plenty}
	var files []File
	for rank := range 1000 {
		files = append(files, File{fmt.Sprintf("rank_%03d.pt", rank), large.Size, counter.open(large)})
	}
	if got, read := Sample(files, new(Picks), true), plenty-counter.left; got != NaN || read > 128<<10 {
		t.Errorf("verdict %d after %d bytes", got, read)
	}
}

func TestWeightsThatCannotBeReadAreNotFinite(t *testing.T) {
	files := loadSaved(t)["finite/float64.safetensors"]
	data := contents(files[0])
	files[0].Data = bytes.NewReader(data[:8+littleEndian(data[:8])+64]) // It is being overwritten.
	if got := Sample(files, new(Picks), true); got != Unknown {
		t.Errorf("verdict %d", got)
	}
}

func TestTheStepIsReadFromTheUsualKeys(t *testing.T) {
	for name, files := range loadSaved(t) {
		got := "none"
		if step, isKnown := Step(files[0]); isKnown {
			got = fmt.Sprint(step)
		}
		if path.Dir(name) == "step" && !strings.HasPrefix(path.Base(name), got+"-") {
			t.Errorf("%s has the step %s", name, got)
		}
	}
}

// FuzzSample replaces one file of a real checkpoint. Nothing may panic, or read beyond the budget.
func FuzzSample(f *testing.F) {
	saved := loadSaved(f)
	names := slices.Sorted(maps.Keys(saved))
	for i, name := range names {
		for j, file := range saved[name] {
			if file.Size < 16<<10 && path.Dir(name) != "finite" {
				f.Add(uint8(i), uint8(j), contents(file))
			}
		}
	}
	f.Fuzz(func(t *testing.T, checkpoint, member uint8, data []byte) {
		files, counter := slices.Clone(saved[names[int(checkpoint)%len(names)]]), &budget{2 * maxBytes}
		changed := &files[int(member)%len(files)]
		*changed = fileOf(changed.Path, data)
		Step(*changed)
		changed.Data = counter.open(*changed)
		if Sample(files, new(Picks), true); counter.left < maxBytes {
			t.Errorf("%d bytes were read", 2*maxBytes-counter.left)
		}
	})
}

// FuzzMetadataPicks replaces the .metadata of a real checkpoint, and samples the items that the streaming reader finds
// in it. Whatever it says, the sample stays within its budget.
func FuzzMetadataPicks(f *testing.F) {
	saved := loadSaved(f)
	isMetadata := func(file File) bool { return path.Base(file.Path) == ".metadata" }
	var names []string
	for _, name := range slices.Sorted(maps.Keys(saved)) {
		if at := slices.IndexFunc(saved[name], isMetadata); at >= 0 {
			f.Add(uint8(len(names)), uint64(len(names)), contents(saved[name][at]))
			names = append(names, name)
		}
	}
	f.Fuzz(func(t *testing.T, checkpoint uint8, variation uint64, data []byte) {
		name := names[int(checkpoint)%len(names)]
		files, counter, picks := slices.Clone(saved[name]), &budget{2 * maxBytes}, &Picks{Variation: variation}
		metadata := &files[slices.IndexFunc(files, isMetadata)]
		*metadata = fileOf(metadata.Path, data)
		pick := func(name []byte, shard string, offset, length uint64) {
			picks.Add(path.Dir(metadata.Path), name, shard, offset, length)
		}
		_, _ = content.ReadItems(bytes.NewReader(data), func(string, uint64) {}, pick) // The items before an error count too.
		for i := range files {
			files[i].Data = counter.open(files[i])
		}
		if Sample(files, picks, true); counter.left < maxBytes || len(picks.items) > maxPicks {
			t.Errorf("%d bytes were read for %d picks", 2*maxBytes-counter.left, len(picks.items))
		}
	})
}

// filled returns a tensor with so many values of 32 bits, all the same.
func filled(name string, count int, value float64) tensor {
	one := binary.LittleEndian.AppendUint32(nil, math.Float32bits(float32(value)))
	return tensor{name, func() (window, error) { return window{single, bytes.Repeat(one, count)}, nil }}
}

func TestPaddingDoesNotDecideAndMasterWeightsDo(t *testing.T) {
	const moment = "optimizer.param_state.exp_avg"
	weight, state := filled("layer.weight", 1024, 0.5), filled(moment, 1024, 0.5)
	padding := filled(moment, 32, math.NaN())
	for name, c := range map[string]struct {
		tensors []tensor
		want    Verdict
	}{
		"padding":         {[]tensor{weight, state, state, padding}, Unknown},
		"a small model":   {[]tensor{weight, padding, padding}, NaN},
		"a large moment":  {[]tensor{weight, state, state, filled(moment, 1024, math.NaN())}, NaN},
		"a small weight":  {[]tensor{weight, state, filled("layer.bias", 8, math.NaN())}, NaN},
		"ZeRO 2's master": {[]tensor{weight, state, filled("optimizer_state_dict.single_partition_of_fp32_groups.0", 1024, math.NaN())}, NaN},
		"ZeRO 3's master": {[]tensor{state, filled("optimizer_state_dict.fp32_flat_groups.0", 1024, math.NaN())}, NaN},
	} {
		var all tally
		for _, one := range c.tensors {
			all.add(one)
		}
		if got := all.conclude(true); got != c.want {
			t.Errorf("%s has the verdict %d, want %d", name, got, c.want)
		}
	}
}

// wideSave returns a distributed checkpoint with one real tensor in each rank's shard, and metadata that cannot be read.
func wideSave(t *testing.T, ranks int, isNaN func(rank int) bool) (files []File, pick func(variation uint64) *Picks) {
	var shards [2]File
	var weights [2]item
	for i, name := range []string{"finite/distributed", "nan/distributed"} {
		saved := loadSaved(t)[name]
		shards[i] = saved[1]
		_, err := content.ReadItems(bytes.NewReader(contents(saved[0])), func(string, uint64) {}, func(name []byte, _ string, offset, length uint64) {
			if roleOf(string(name)) == parameter && weights[i].name == "" {
				weights[i] = item{name: string(name), offset: int64(offset), length: int64(length)}
			}
		})
		if err != nil || weights[i].name == "" {
			t.Fatalf("%s names no weight (%v)", name, err)
		}
	}
	kinds := make([]int, ranks)
	files = []File{{Path: ".metadata", Size: 1 << 30}}
	for rank := range ranks {
		if isNaN(rank) {
			kinds[rank] = 1
		}
		files = append(files, File{fmt.Sprintf("__%05d_0.distcp", rank), shards[kinds[rank]].Size, shards[kinds[rank]].Data})
	}
	return files, func(variation uint64) *Picks {
		picks := &Picks{Variation: scramble(variation)}
		for rank, kind := range kinds {
			w := weights[kind]
			picks.Add("", []byte(w.name), files[1+rank].Path, uint64(w.offset), uint64(w.length))
		}
		return picks
	}
}

func TestNamedSamplesOfAWideSaveDecideAndReachEveryRankInTime(t *testing.T) {
	const saves = 40
	for name, c := range map[string]struct {
		ranks       int
		isNaN       func(rank int) bool
		least, most int
	}{
		"none":      {16_384, func(int) bool { return false }, 0, 0},
		"a quarter": {16_384, func(rank int) bool { return rank < 4096 }, saves, saves},
		"one rank":  {1024, func(rank int) bool { return rank == 777 }, 1, 8},
	} {
		files, pick := wideSave(t, c.ranks, c.isNaN)
		var counts [NaN + 1]int
		for save := range uint64(saves) {
			counts[Sample(files, pick(save), true)]++
		}
		if counts[NaN] < c.least || counts[NaN] > c.most || counts[Unknown] > 0 {
			t.Errorf("with a NaN in %s, the verdicts are %v", name, counts)
		}
	}
}

func TestTheSampledFilesOfRanksVaryFromSaveToSave(t *testing.T) {
	var files []File
	for rank := range 64 {
		files = append(files, File{Path: fmt.Sprintf("zero_pp_rank_%d_optim_states.pt", rank)})
	}
	isSampled := map[string]bool{}
	for save := range uint64(50) {
		for _, f := range chooseSources(files, scramble(save)) {
			isSampled[f.Path] = true
		}
	}
	if len(isSampled) != len(files) {
		t.Errorf("only %d ranks were ever sampled", len(isSampled))
	}
}
