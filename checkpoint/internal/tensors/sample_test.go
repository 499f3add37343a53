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
		if want, isCase := verdicts[path.Dir(name)]; isCase && Sample(files, true) != want {
			t.Errorf("%s has the verdict %d", name, Sample(files, true))
		}
	}
}

func TestUnusualNamesCountOnlyInATrainingState(t *testing.T) {
	if got := Sample(loadSaved(t)["nan/unusual-names.pt"], false); got != Unknown {
		t.Errorf("verdict %d", got)
	}
}

func TestShardsAreSampledWithoutHugeMetadata(t *testing.T) {
	saved := loadSaved(t)
	for name, want := range map[string]Verdict{"nan/distributed": NaN, "finite/distributed": Unknown} { // Masks have no names now.
		files := saved[name]
		files[0] = File{Path: ".metadata", Size: 1 << 30}
		if got := Sample(files, true); got != want {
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
	if got, read := Sample(files, true), plenty-counter.left; got != NaN || read > 128<<10 {
		t.Errorf("verdict %d after %d bytes", got, read)
	}
}

func TestWeightsThatCannotBeReadAreNotFinite(t *testing.T) {
	files := loadSaved(t)["finite/float64.safetensors"]
	data := contents(files[0])
	files[0].Data = bytes.NewReader(data[:8+littleEndian(data[:8])+64]) // It is being overwritten.
	if got := Sample(files, true); got != Unknown {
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
		if Sample(files, true); counter.left < maxBytes {
			t.Errorf("%d bytes were read", 2*maxBytes-counter.left)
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
