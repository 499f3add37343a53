package budget

import (
	"io"
	"net/http"
	"time"
)

// drainTime bounds the reading of a refused request's remaining bytes.
const drainTime = 2 * time.Second

// Meter returns a copy of a request whose context has a Claim, which its body charges.
func Meter(w http.ResponseWriter, request *http.Request) *http.Request {
	body := &meteredBody{source: request.Body, w: w, isChunked: request.ContentLength < 0}
	// A declared length is charged before the first byte is read. A GET has its message in the query.
	body.claim.cost = min(max(request.ContentLength, 0), 2*maxCharge) + int64(len(request.URL.RawQuery))
	body.claim.Context, body.claim.interrupt = request.Context(), body.interrupt
	body.needsDraining = request.ProtoMajor == 1 && request.Header.Get("Expect") == ""
	request = request.WithContext(&body.claim)
	request.Body = body
	return request
}

type meteredBody struct {
	claim     Claim
	source    io.ReadCloser
	w         http.ResponseWriter
	isChunked bool
	// needsDraining is set for HTTP/1 clients that send all of a request before they read the answer. If the connection were closed
	// early, they would see a reset instead of the refusal.
	needsDraining bool
	refusal       error
}

func (b *meteredBody) Read(p []byte) (int, error) {
	if b.refusal = b.claim.Charge(0); b.refusal != nil {
		return 0, b.refusal
	}
	b.claim.awaitsSender.Store(true)
	n, err := b.source.Read(p)
	b.claim.awaitsSender.Store(false)
	undeclared := 0
	if b.isChunked {
		undeclared = n
	}
	if b.refusal = b.claim.Charge(undeclared); b.refusal != nil {
		return 0, b.refusal
	}
	return n, err
}

// Close is called once the request's buffers are free, so draining holds no memory.
func (b *meteredBody) Close() error {
	if b.needsDraining && b.refusal != nil && b.refusal != ErrSlow {
		b.setReadDeadline(time.Now().Add(drainTime))
		_, _ = io.CopyN(io.Discard, b.source, maxCharge) // if more is left, the server closes the connection
	}
	return b.source.Close()
}

func (b *meteredBody) interrupt() { b.setReadDeadline(time.Unix(1, 0)) }

func (b *meteredBody) setReadDeadline(deadline time.Time) {
	_ = http.NewResponseController(b.w).SetReadDeadline(deadline) // fails only without a connection
}
