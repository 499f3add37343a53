package replay

import (
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// plainText decodes by a byte order mark, and ends every line with LF. A trace may be too large for package textfile.
func plainText(in io.Reader) io.Reader {
	return &lineEndReader{in: transform.NewReader(in, unicode.BOMOverride(transform.Nop))}
}

// lineEndReader turns CR and CR LF into LF.
type lineEndReader struct {
	in        io.Reader
	isAfterCR bool
}

func (r *lineEndReader) Read(buffer []byte) (int, error) {
	count, err := r.in.Read(buffer)
	kept := buffer[:0]
	for _, c := range buffer[:count] {
		switch {
		case c == '\r':
			kept = append(kept, '\n')
		case c != '\n' || !r.isAfterCR:
			kept = append(kept, c)
		}
		r.isAfterCR = c == '\r'
	}
	return len(kept), err
}
