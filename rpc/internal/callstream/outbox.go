package callstream

import (
	"bytes"
	"encoding/binary"
	"io"
	"runtime"
	"sync"
)

// maxOutboxBytes bounds what waits for a peer that does not read. It is exceeded by at most one frame.
const maxOutboxBytes = 1 << 20

// outbox gathers frames from many goroutines for the one that writes to the network.
type outbox struct {
	mu              sync.Mutex
	filled, drained sync.Cond
	frames          bytes.Buffer
	closed          bool
}

func newOutbox() *outbox {
	o := &outbox{}
	o.filled.L = &o.mu
	o.drained.L = &o.mu
	return o
}

func (o *outbox) isFull() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.frames.Len() >= maxOutboxBytes
}

// awaitSpace returns when the outbox is closed or not full.
func (o *outbox) awaitSpace() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.frames.Len() >= maxOutboxBytes && !o.closed {
		o.drained.Wait()
	}
}

// put adds a frame of two parts, unless the outbox is closed. It does not wait.
func (o *outbox) put(head, message []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return
	}
	var size [binary.MaxVarintLen64]byte
	o.frames.Write(binary.AppendUvarint(size[:0], uint64(len(head)+len(message))))
	o.frames.Write(head)
	o.frames.Write(message)
	o.filled.Signal()
}

// Read waits for frames. After Close it returns the remaining ones, and then io.EOF.
func (o *outbox) Read(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.frames.Len() == 0 {
		if o.closed {
			return 0, io.EOF
		}
		o.filled.Wait()
		// One commit wakes many callers. Letting those that are runnable add their frames saves a packet for each.
		o.mu.Unlock()
		runtime.Gosched()
		o.mu.Lock()
	}
	o.drained.Broadcast()
	return o.frames.Read(p)
}

// Close implements io.Closer.
func (o *outbox) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.filled.Broadcast()
	o.drained.Broadcast()
	return nil
}
