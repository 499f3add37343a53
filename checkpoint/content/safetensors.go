package content

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
)

// maxHeader is the largest header that the format's own library accepts, in bytes.
const maxHeader = 100_000_000

const noHeader = Torn("its header is not a list of tensors")

// CheckSafetensors checks that a safetensors file is exactly as long as its header says: eight bytes with the header's length, the header, and the
// tensors. The error is Torn, or that of the reader.
func CheckSafetensors(r io.ReaderAt, size int64) error {
	length, err := readAt(r, 0, 8)
	if err != nil {
		return err
	}
	if len(length) < 8 {
		return cutOff
	}
	n := binary.LittleEndian.Uint64(length)
	if n < 2 || n > maxHeader || int64(n)+8 > size {
		return Torn("its header is truncated")
	}
	header := &failing{r: io.NewSectionReader(r, 8, int64(n))}
	tensors, err := tensorBytes(header)
	if header.err != nil {
		return header.err
	}
	if err != nil {
		return err
	}
	if want := 8 + n + tensors; want != uint64(size) {
		return Torn(fmt.Sprintf("it has %d bytes and should have %d", size, want))
	}
	return nil
}

// failing remembers that reading failed, which a parser's error does not tell.
type failing struct {
	r   io.Reader
	err error
}

func (f *failing) Read(p []byte) (int, error) {
	n, err := f.r.Read(p)
	if err != nil && err != io.EOF {
		f.err = err
	}
	return n, err
}

// tensorBytes reads a header piece by piece, because it may be large, and returns where the last tensor ends.
func tensorBytes(header io.Reader) (end uint64, err error) {
	d := json.NewDecoder(bufio.NewReaderSize(header, 64<<10))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return 0, noHeader
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return 0, noHeader
		}
		if name == "__metadata__" {
			var about map[string]json.RawMessage
			if d.Decode(&about) != nil {
				return 0, noHeader
			}
			continue
		}
		var t struct {
			Offsets [2]uint64 `json:"data_offsets"`
		}
		if d.Decode(&t) != nil || t.Offsets[0] > t.Offsets[1] || t.Offsets[1] > 1<<62 {
			return 0, noHeader
		}
		end = max(end, t.Offsets[1])
	}
	if _, err := d.Token(); err != nil {
		return 0, noHeader
	}
	return end, nil
}
