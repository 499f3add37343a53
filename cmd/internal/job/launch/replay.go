package launch

import (
	"fmt"
	"io"
	"os"
	"sync"
)

// maxKeptInput bounds the memory for input that cannot be read twice. Larger input belongs in a file.
const maxKeptInput = 64 << 20

// ErrInputNotKept means that a restarted job cannot get the input that an earlier attempt has read.
var ErrInputNotKept = fmt.Errorf("an earlier attempt read more than %d MiB from a pipe, which cannot be repeated; give the input as a file",
	maxKeptInput>>20)

// Replay gives each attempt of a job its input from the beginning. A regular file is read again, and other input is kept in memory.
// A terminal is not replayed: its user types again.
type Replay struct {
	source io.Reader
	// file reads the source again; nil unless the source is a regular file.
	file *io.SectionReader

	// sourceMu is held during a read of the source. That read cannot be interrupted, so it may outlast its attempt.
	sourceMu sync.Mutex

	mu       sync.Mutex
	current  *attemptInput
	consumed int64  // bytes read from the source
	kept     []byte // those bytes, unless there is a file or isLost is set
	isLost   bool
	end      error // why the source has ended
}

// NewReplay replays a source from its present position.
func NewReplay(source io.Reader) *Replay {
	replay := &Replay{source: source}
	if file, ok := source.(*os.File); ok && IsRegularFile(file) {
		if start, err := file.Seek(0, io.SeekCurrent); err == nil {
			replay.file = io.NewSectionReader(file, start, 1<<62)
		}
	}
	return replay
}

// IsRegularFile reports whether a file can be read more than once.
func IsRegularFile(file *os.File) bool {
	info, err := file.Stat()
	return err == nil && info.Mode().IsRegular()
}

// NextAttempt returns the input of the next attempt, or ErrInputNotKept.
func (r *Replay) NextAttempt() (io.Reader, error) {
	if OpenTerminal(r.source) != nil {
		return r.source, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isLost {
		return nil, ErrInputNotKept
	}
	r.current = &attemptInput{replay: r}
	return r.current, nil
}

// attemptInput is the input of one attempt.
type attemptInput struct {
	replay *Replay
	offset int64
}

func (in *attemptInput) Read(buffer []byte) (int, error) {
	if n, err := in.readAgain(buffer); n > 0 || err != nil {
		return n, err
	}
	in.replay.sourceMu.Lock()
	defer in.replay.sourceMu.Unlock()
	// The previous attempt's last read may have returned meanwhile.
	if n, err := in.readAgain(buffer); n > 0 || err != nil {
		return n, err
	}
	n, err := in.replay.source.Read(buffer)
	in.record(buffer[:n], err)
	return n, err
}

// readAgain reads what the source has returned before, including its end. It returns 0 and nil if the source must be read.
func (in *attemptInput) readAgain(buffer []byte) (n int, err error) {
	r := in.replay
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case in != r.current:
		return 0, io.ErrClosedPipe
	case in.offset == r.consumed:
		return 0, r.end
	case r.file != nil:
		n, err = r.file.ReadAt(buffer[:min(int64(len(buffer)), r.consumed-in.offset)], in.offset)
	default:
		n = copy(buffer, r.kept[in.offset:])
	}
	in.offset += int64(n)
	return n, err
}

// record notes the result of a read of the source.
func (in *attemptInput) record(data []byte, end error) {
	r := in.replay
	r.mu.Lock()
	defer r.mu.Unlock()
	r.consumed += int64(len(data))
	r.end = end
	in.offset = r.consumed
	switch {
	case r.file != nil:
	case r.consumed > maxKeptInput && in == r.current: // A read that outlasted its attempt is kept for the current one.
		r.kept, r.isLost = nil, true
	default:
		r.kept = append(r.kept, data...)
	}
}
