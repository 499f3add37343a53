package rest

import (
	"context"
	"io"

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
