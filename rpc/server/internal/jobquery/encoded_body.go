package jobquery

import (
	"bytes"
	"context"
	"net/http"
	"strconv"

	"connectrpc.com/connect/v2"
	"github.com/klauspost/compress/gzip"

	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
)

// The RPC library encodes, copies and compresses each response anew. In the Connect protocol a unary response's body is just
// the encoded message, so a handler can supply bytes that it shares between many responses instead.

type bodyEncoding int

const (
	// noBody means that the call's protocol frames its messages (gRPC, gRPC-Web): the handler must return a message.
	noBody bodyEncoding = iota
	protobufBody
	jsonBody
)

// bodyFormat is the form in which a caller expects a response's body.
type bodyFormat struct {
	encoding bodyEncoding
	gzip     bool
}

type bodyReplacerKey struct{}

// bodyReplacer drops what the RPC library writes once the handler has supplied a body.
type bodyReplacer struct {
	http.ResponseWriter
	body   []byte
	format bodyFormat
}

func (r *bodyReplacer) WriteHeader(status int) {
	if status != http.StatusOK {
		r.body = nil // the call has failed after all
	}
	if r.body == nil {
		r.ResponseWriter.WriteHeader(status)
	}
}

func (r *bodyReplacer) Write(data []byte) (int, error) {
	if r.body != nil {
		return len(data), nil
	}
	return r.ResponseWriter.Write(data)
}

// Flush implements http.Flusher, which gRPC needs for its trailers.
func (r *bodyReplacer) Flush() {
	if r.body == nil {
		_ = http.NewResponseController(r.ResponseWriter).Flush() // the next write reports a broken connection
	}
}

// SendEncodedBodies lets ListJobs call replaceBody.
func SendEncodedBodies(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path != apiv1connect.JobServiceListJobsProcedure {
			next.ServeHTTP(w, request)
			return
		}
		replacer := &bodyReplacer{ResponseWriter: w}
		next.ServeHTTP(replacer, request.WithContext(context.WithValue(request.Context(), bodyReplacerKey{}, replacer)))
		if replacer.body == nil {
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(replacer.body)))
		if replacer.format.gzip {
			w.Header().Set("Content-Encoding", connect.CompressionNameGzip)
		}
		_, _ = w.Write(replacer.body) // a caller that has gone cannot be told
	})
}

// bodyFormatOf returns the format that the call in ctx has negotiated.
func bodyFormatOf(ctx context.Context) bodyFormat {
	info, ok := connect.CallInfoForServerContext(ctx)
	if !ok || info.Protocol != connect.ProtocolNameConnect || ctx.Value(bodyReplacerKey{}) == nil {
		return bodyFormat{encoding: noBody}
	}
	format := bodyFormat{encoding: jsonBody, gzip: info.ResponseEncoding == connect.CompressionNameGzip}
	if info.Codec == connect.CodecNameProto {
		format.encoding = protobufBody
	}
	return format
}

// replaceBody sends body in place of the message that the handler returns. format must come from bodyFormatOf.
func replaceBody(ctx context.Context, body []byte, format bodyFormat) {
	replacer := ctx.Value(bodyReplacerKey{}).(*bodyReplacer)
	replacer.body = body
	replacer.format = format
}

// compressBody uses gzip's fastest level: listings are so repetitive that higher levels gain little.
func compressBody(body []byte) ([]byte, error) {
	var compressed bytes.Buffer
	writer, err := gzip.NewWriterLevel(&compressed, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	if _, err := writer.Write(body); err != nil {
		return nil, err
	}
	if err := writer.Close(); err != nil {
		return nil, err
	}
	return compressed.Bytes(), nil
}
