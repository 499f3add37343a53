package spool

import (
	"bytes"
	"compress/flate"
	"io"
)

// plainBytes is how much stays uncompressed. An everyday listing fits, and so never pays for a compressor.
const plainBytes = 1 << 20

// Buffer is a byte stream in memory that is written first and read afterwards. Its zero value is empty. Writes never fail.
type Buffer struct {
	// The stream is plain, followed by the content of compressed.
	plain, compressed bytes.Buffer
	compressor        *flate.Writer
	size              int64
}

// Write appends to the stream. It must not follow Reader.
func (b *Buffer) Write(data []byte) (int, error) {
	b.size += int64(len(data))
	if b.size <= plainBytes {
		return b.plain.Write(data)
	}
	if b.compressor == nil {
		b.compressor, _ = flate.NewWriter(&b.compressed, flate.BestSpeed) // the level is valid
	}
	return b.compressor.Write(data)
}

// Size is the number of bytes that were written.
func (b *Buffer) Size() int64 { return b.size }

// Reader reads the stream from its beginning.
func (b *Buffer) Reader() io.Reader {
	b.finish()
	plain := bytes.NewReader(b.plain.Bytes())
	if b.size <= plainBytes {
		return plain
	}
	return io.MultiReader(plain, flate.NewReader(bytes.NewReader(b.compressed.Bytes())))
}

// finish frees the compressor, which is larger than most of what it writes.
func (b *Buffer) finish() {
	if b.compressor != nil {
		_ = b.compressor.Close() // it writes to memory
		b.compressor = nil
	}
}
