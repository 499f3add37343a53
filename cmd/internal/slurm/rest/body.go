package rest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/muster-hpc/muster/rpc"
)

// pacedBody is a request's body that waits for a slot before more than smallBodyBytes of it are read.
type pacedBody struct {
	io.ReadCloser
	// ctx names the caller, and bounds the wait.
	ctx     context.Context
	slots   *rpc.Slots
	read    int
	release func()
}

func (b *pacedBody) Read(p []byte) (n int, err error) {
	if b.read > smallBodyBytes && b.release == nil {
		if b.release, err = b.slots.Acquire(b.ctx); err != nil {
			return 0, err
		}
	}
	n, err = b.ReadCloser.Read(p)
	b.read += n
	return n, err
}

// releaseSlot is called when the request's contents are no longer needed.
func (b *pacedBody) releaseSlot() {
	if b.release != nil {
		b.release()
	}
}

func (c *call) readBody() ([]byte, *failure) {
	body, err := io.ReadAll(c.request.Body)
	if _, isTooLarge := errors.AsType[*http.MaxBytesError](err); isTooLarge {
		return nil, newFailure(http.StatusRequestEntityTooLarge,
			parsingError("request", fmt.Sprintf("the request has more than %d bytes; keep data out of the script", maxBodyBytes)))
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, refusalOf("BUSY", "request", "the server is busy with other large requests; try again later")
	}
	if err != nil {
		return nil, newFailure(http.StatusBadRequest, parsingError("request", err.Error()))
	}
	return body, nil
}
