package bounded

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectgzip"

	"github.com/muster-hpc/muster/rpc/internal/budget"
)

// ErrTooLarge means that a request has more than Limits.InflatedBytes once it is decompressed.
var ErrTooLarge = errors.New("the decompressed request is too large")

// gzipMark precedes a message that is still compressed. Neither protobuf nor JSON can begin with a zero byte.
const gzipMark = "\x00gzip"

// inflateStep is how much is decompressed between two charges.
const inflateStep = 32 << 10

// Gzip returns the compressor to use with Codecs. It leaves decompression to them, because a connect.Compressor is not told which
// call it works for, and a few KiB on the wire can be MiB in memory.
func Gzip() connect.Compressor { return deferredGzip{connectgzip.New()} }

type deferredGzip struct{ connect.Compressor }

// Decompress implements connect.Compressor.
func (deferredGzip) Decompress(src io.Reader) (io.ReadCloser, error) {
	return io.NopCloser(io.MultiReader(strings.NewReader(gzipMark), src)), nil
}

// inflate returns the message that Gzip has left compressed, and any other as it is.
func inflate(message *bytes.Buffer, limit int, claim *budget.Claim) (*bytes.Buffer, error) {
	compressed, isCompressed := bytes.CutPrefix(message.Bytes(), []byte(gzipMark))
	if !isCompressed {
		return message, nil
	}
	reader, err := gzip.NewReader(bytes.NewReader(compressed))
	if errors.Is(err, io.EOF) { // connect would take io.EOF for a request without a message
		err = io.ErrUnexpectedEOF
	}
	inflated := new(bytes.Buffer)
	for err == nil {
		var added int64
		added, err = io.CopyN(inflated, reader, inflateStep)
		if inflated.Len() > limit {
			return nil, ErrTooLarge
		}
		if refusal := claim.Charge(int(added)); refusal != nil {
			return nil, refusal
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	return inflated, nil
}
