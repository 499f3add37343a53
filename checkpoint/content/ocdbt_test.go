package content

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// sampleFiles is testdata/ocdbt, which TensorStore 0.1.82 wrote in three commits of 40 values, of 0 to 39 bytes. Those of up to
// 8 bytes are inline, and nodes are so small that the tree has several levels.
type sampleFiles struct {
	valueBytes uint64
	reads      int
}

func (s *sampleFiles) Require(e Extent) error {
	s.valueBytes += e.Length
	_, err := fs.Stat(os.DirFS("testdata/ocdbt"), e.Path)
	return err
}

func (s *sampleFiles) Read(e Extent) ([]byte, error) {
	s.reads++
	data, err := fs.ReadFile(os.DirFS("testdata/ocdbt"), e.Path)
	if err != nil || e.Offset > uint64(len(data)) || e.Length > uint64(len(data))-e.Offset {
		return nil, cutOff
	}
	return data[e.Offset:][:e.Length], nil
}

func TestEveryValueOfAnOCDBTTreeIsRequired(t *testing.T) {
	manifest, files := read(t, "ocdbt/manifest.ocdbt"), &sampleFiles{}
	const want = 3 * (9 + 39) * 31 / 2
	if err := WalkOCDBT(manifest, files); err != nil || files.valueBytes != want || files.reads < 3 {
		t.Errorf("%d bytes of values in %d nodes, want %d: %v", files.valueBytes, files.reads, want, err)
	}
	for n := range len(manifest) {
		var why Torn
		if err := WalkOCDBT(manifest[:n], files); !errors.As(err, &why) {
			t.Errorf("the first %d bytes of the manifest: %v", n, err)
		}
	}
}

// wrapOCDBT gives an uncompressed body its header and checksum.
func wrapOCDBT(magic string, body []byte) []byte {
	data := binary.LittleEndian.AppendUint64([]byte(magic), uint64(len(body))+18)
	data = append(append(data, 0, 0), body...)
	return binary.LittleEndian.AppendUint32(data, crc32.Checksum(data, castagnoli))
}

// oneNode returns the same node for every reference.
type oneNode struct {
	data  []byte
	reads int
}

func (n *oneNode) Require(Extent) error { return nil }

func (n *oneNode) Read(Extent) ([]byte, error) {
	n.reads++
	return n.data, nil
}

// FuzzOCDBT passes the checksums, behind which the parser lies. It must not panic, and a node that refers to itself must end
// the walk.
func FuzzOCDBT(f *testing.F) {
	table := "\x01\x01\x00d"
	manifest := string(make([]byte, 16)) + "\x00\x01\x01\x04\x00" + table + "\x01\x01\x01\x00\x00\x09"
	f.Add([]byte(manifest), []byte("\x01"+table+"\x01\x01\x00k\x00\x00\x09"))
	f.Add([]byte(manifest[:len(manifest)-4]+"\x00\x00\x00\x09"), []byte("\x00"+table+"\x01\x01k\x05\x01\x00\x00"))
	f.Fuzz(func(t *testing.T, manifest, node []byte) {
		files := &oneNode{data: wrapOCDBT(ocdbtNodeMagic, node)}
		_ = WalkOCDBT(wrapOCDBT(ocdbtManifestMagic, manifest), files)
		if files.reads > 2 {
			t.Errorf("%d reads of one node", files.reads)
		}
	})
}

func TestATruncatedZstdFrameIsTorn(t *testing.T) {
	noise := make([]byte, 300<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	for _, checksum := range []bool{false, true} {
		encoder, err := zstd.NewWriter(nil, zstd.WithEncoderCRC(checksum))
		if err != nil {
			t.Fatal(err)
		}
		for _, data := range [][]byte{noise[:8], noise[:2000], noise, make([]byte, 300<<10)} {
			frame := encoder.EncodeAll(data, nil)
			if err := CheckZstd(bytes.NewReader(frame), int64(len(frame))); err != nil {
				t.Errorf("%d bytes: %v", len(data), err)
			}
			for _, n := range []int{0, 5, len(frame) / 2, len(frame) - 1} {
				var why Torn
				if err := CheckZstd(bytes.NewReader(frame[:n]), int64(n)); !errors.As(err, &why) {
					t.Errorf("%d of %d bytes: %v", n, len(frame), err)
				}
			}
		}
	}
}

type keyCollector struct {
	sampleFiles
	sizes map[string]int
}

func (k *keyCollector) Visit(key string, inline []byte, e Extent) {
	k.sizes[key] = len(inline) + int(e.Length)
}

func TestTheKeysOfAnOCDBTTreeAreJoinedFromAllLevels(t *testing.T) {
	got := &keyCollector{sizes: map[string]int{}}
	if err := WalkOCDBT(read(t, "ocdbt/manifest.ocdbt"), got); err != nil || len(got.sizes) != 120 || got.sizes["layer2/7"] != 7 || got.sizes["layer1/39"] != 39 {
		t.Errorf("%v: %v", err, got.sizes)
	}
}
