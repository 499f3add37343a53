package tensors

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hpc/muster/checkpoint/content"
)

// maxArrays bounds the arrays that are listed of one tree.
const maxArrays = 1 << 16

// zarrArray has the metadata of an array and its first chunk. Either may be nil.
type zarrArray struct{ metadata, chunk *io.SectionReader }

// orbaxTree collects the Zarr arrays of a tree that Orbax has saved. Their keys are files below dir, or entries of an OCDBT database.
type orbaxTree struct {
	*directory
	dir    string
	arrays map[string]zarrArray
}

func (d *directory) listOrbax(dir string) (listed []tensor, err error) {
	tree := &orbaxTree{d, dir, map[string]zarrArray{}}
	if err := tree.collect(); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(tree.arrays)) {
		if array := tree.arrays[name]; array.metadata != nil && array.chunk != nil {
			listed = append(listed, tensor{path.Base(dir) + "." + name, array.read})
		}
	}
	return listed, nil
}

func (t *orbaxTree) collect() error {
	if manifest := t.find(path.Join(t.dir, "manifest.ocdbt")); manifest.Size() > 0 {
		data, err := readAt(manifest, 0, manifest.Size())
		if err != nil {
			return err
		}
		return content.WalkOCDBT(data, t)
	}
	for _, f := range t.files {
		if key, isBelow := strings.CutPrefix(f.Path, t.dir+"/"); isBelow || t.dir == "." {
			t.add(key, t.open(f))
		}
	}
	return nil
}

func (t *orbaxTree) add(key string, value *io.SectionReader) {
	name, member := path.Split(key)
	if before, _, isZarr3Chunk := strings.Cut(key, "/c/"); isZarr3Chunk {
		name = before
	}
	name = path.Clean(name)
	array := t.arrays[name]
	if member == ".zarray" || member == "zarr.json" {
		array.metadata = value
	} else if !strings.HasPrefix(member, ".") {
		array.chunk = cmp.Or(array.chunk, value)
	}
	if len(t.arrays) < maxArrays {
		t.arrays[name] = array
	}
}

// Read, Require and Visit are for content.WalkOCDBT.

func (t *orbaxTree) Read(e content.Extent) ([]byte, error) {
	return readAt(t.find(path.Join(t.dir, e.Path)), int64(e.Offset), int64(e.Length))
}

func (t *orbaxTree) Require(content.Extent) error { return nil }

func (t *orbaxTree) Visit(key string, inline []byte, e content.Extent) {
	if e.Path == "" {
		t.add(key, io.NewSectionReader(bytes.NewReader(inline), 0, int64(len(inline))))
		return
	}
	t.add(key, section(t.find(path.Join(t.dir, e.Path)), int64(e.Offset), int64(e.Length)))
}

func (a zarrArray) read() (window, error) {
	text, err := readAt(a.metadata, 0, a.metadata.Size())
	if err != nil {
		return window{}, err
	}
	var metadata struct {
		Shape      []int64 `json:"shape"`
		Zarr2Type  string  `json:"dtype"`
		Zarr3Type  string  `json:"data_type"`
		Compressor any     `json:"compressor"`
	}
	err = json.Unmarshal(text, &metadata)
	t, isFloat := floatTypes[cmp.Or(metadata.Zarr2Type, metadata.Zarr3Type)]
	switch {
	case err != nil || !isFloat || len(metadata.Shape) == 0:
		return window{}, err
	case bytes.Contains(text, []byte(`"zstd"`)): // Zarr 3 names it in a nested list of codecs.
		return decompressStart(a.chunk, t)
	case metadata.Zarr2Type != "" && metadata.Compressor == nil:
		return readMiddle(a.chunk, t)
	}
	return window{}, errMalformed
}

// decompressStart returns the first values of a chunk. That costs one block of Zstandard, which has up to 128 KiB.
func decompressStart(chunk *io.SectionReader, t floatType) (window, error) {
	const maxHistory = 32 << 20
	values, err := zstd.NewReader(chunk, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxHistory))
	if err != nil {
		return window{}, err
	}
	defer values.Close()
	data, err := io.ReadAll(io.LimitReader(values, windowBytes))
	if len(data) > 0 { // In Zarr 3 an index follows, which is no Zstandard frame.
		err = nil
	}
	return window{t, data}, err
}
