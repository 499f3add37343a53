package content

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/metrics"
	"slices"
	"testing"
	"testing/iotest"
)

// FuzzZarrAndJSON covers the parsers that FuzzParsers does not. A whole frame stays whole when more follows, and JSON that is valid
// without Python's extensions is left as it is.
func FuzzZarrAndJSON(f *testing.F) {
	f.Add([]byte("\x28\xb5\x2f\xfd\x20\x01\x09\x00\x00x"), uint64(0))
	f.Add([]byte(`{"loss": NaN, "a\"NaN": [-Infinity, -1]}`), uint64(1))
	f.Add([]byte(`{"a": "NaN\\", "b": -1}`), uint64(1<<63))
	f.Add([]byte("\x00\x00\x00\x00doneq\x01\x88"), uint64(0))
	f.Fuzz(func(t *testing.T, data []byte, chunks uint64) {
		size := int64(len(data))
		zstdErr := CheckZstd(bytes.NewReader(data), size)
		for _, err := range []error{zstdErr, CheckZarrShard(bytes.NewReader(data), size, chunks)} {
			if _, isTorn := errors.AsType[Torn](err); err != nil && !isTorn && !errors.Is(err, ErrUnknown) {
				t.Errorf("the content causes what looks like an I/O error: %v", err)
			}
		}
		if err := CheckZstd(bytes.NewReader(append(bytes.Clone(data), 0)), size+1); zstdErr == nil && err != nil {
			t.Errorf("with one more byte: %v", err)
		}
		IsTrue(data, "done")
		if replaced := replaceNonFinite(data); json.Valid(data) && !bytes.Equal(replaced, data) {
			t.Errorf("valid JSON becomes %q", replaced)
		}
	})
}

func allocatedBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// transcribe returns all that ReadItems tells of a file, and checks that each item lies in a shard that it has named.
func transcribe(t *testing.T, from io.Reader) (told []string, err error) {
	sizes := map[string]uint64{}
	noteShard := func(shard string, size uint64) {
		sizes[shard] = max(sizes[shard], size)
		told = append(told, fmt.Sprint(shard, " ", size))
	}
	_, err = ReadItems(from, noteShard, func(name []byte, shard string, offset, length uint64) {
		if size, isNamed := sizes[shard]; !isNamed || !Shard.MatchString(shard) || offset > size || length > size-offset {
			t.Fatalf("%q has %d bytes from %d in %q, which has %d", name, length, offset, shard, size)
		}
		told = append(told, fmt.Sprintf("%q %d", name, offset))
	})
	return told, err
}

// FuzzMetadataStream checks that the streaming reader of .metadata tells the same however the bytes arrive, that the
// lengths in a file do not decide its memory, and that only a file's exact length passes as whole.
func FuzzMetadataStream(f *testing.F) {
	saved, err := os.ReadFile("testdata/metadata")
	if err != nil {
		f.Fatal(err)
	}
	const place = "(\x8c\x03fqn\x94\x8c\x06weight\x94\x8c\x0drelative_path\x94\x8c\x0c__0_0.distcp\x94\x8c\x06offset\x94"
	f.Add(saved)
	f.Add([]byte(place + "K\x07\x8c\x06length\x94M\x00\x01u(h\x00h\x01h\x02h\x03h\x04J\x00\x00\x01\x00h\x05K\x01u."))
	f.Add([]byte(place + "\x8a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x8c\x06lengthK\x05u."))
	f.Add([]byte("\x80\x02ctorch\nSize\nq\x00X\x01\x00\x00\x00ar\xff\xff\xff\xffG12345678\x8e\xff\xff\xff\xff\xff\xff\xff\x7f."))
	f.Fuzz(func(t *testing.T, data []byte) {
		before := allocatedBytes()
		told, err := transcribe(t, bytes.NewReader(data))
		if used := allocatedBytes() - before; used > 32<<20+1024*uint64(len(data)) {
			t.Errorf("%d bytes were allocated for a file of %d", used, len(data))
		}
		if _, isTorn := errors.AsType[Torn](err); err != nil && !isTorn && !errors.Is(err, ErrUnknown) {
			t.Errorf("the content causes what looks like an I/O error: %v", err)
		}
		slowly, slowErr := transcribe(t, iotest.DataErrReader(iotest.OneByteReader(bytes.NewReader(data))))
		if !slices.Equal(told, slowly) || !errors.Is(err, slowErr) {
			t.Errorf("at once: %q, %v; byte by byte: %q, %v", told, err, slowly, slowErr)
		}
		if err != nil {
			return
		}
		for _, other := range [][]byte{data[:len(data)/2], data[:len(data)-1], append(bytes.Clone(data), '.')} {
			if _, err := shards(other); !errors.As(err, new(Torn)) {
				t.Errorf("%d bytes are whole, and %d give %v", len(data), len(other), err)
			}
		}
	})
}
