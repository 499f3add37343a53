package content

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"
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
