package subprocess

import (
	"bytes"
	"os"
	"sync"
)

// Head keeps the first Limit bytes that are written to it. Read it after the writer has ended.
type Head struct {
	Limit int
	// Truncated reports whether more was written.
	Truncated bool
	// data is no embedded bytes.Buffer: io.Copy would use its ReadFrom, which knows no limit.
	data []byte
}

// Write never fails.
func (h *Head) Write(p []byte) (int, error) {
	kept := min(len(p), h.Limit-len(h.data))
	h.data = append(h.data, p[:kept]...)
	h.Truncated = h.Truncated || kept < len(p)
	return len(p), nil
}

// Bytes returns what was kept.
func (h *Head) Bytes() []byte { return h.data }

func (h *Head) String() string { return string(h.data) }

// Tail keeps the last Limit bytes that are written to it. It may be read while a child that cannot be killed still writes.
type Tail struct {
	Limit int
	mu    sync.Mutex
	data  []byte
}

// Write never fails.
func (t *Tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.data = append(t.data, p...)
	if excess := len(t.data) - t.Limit; excess > t.Limit {
		t.data = append(t.data[:0], t.data[excess:]...)
	}
	return len(p), nil
}

// Bytes returns a copy of what was kept.
func (t *Tail) Bytes() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return bytes.Clone(t.data[max(0, len(t.data)-t.Limit):])
}

// ReadTail returns what can be read of the last limit bytes of a log.
func ReadTail(log *os.File, limit int64) string {
	info, err := log.Stat()
	if err != nil {
		return ""
	}
	tail := make([]byte, min(info.Size(), limit))
	n, _ := log.ReadAt(tail, info.Size()-int64(len(tail)))
	return string(tail[:n])
}

// ReadFileTail is ReadTail for the log at path.
func ReadFileTail(path string, limit int64) string {
	log, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer log.Close()
	return ReadTail(log, limit)
}
