package wholelines

import (
	"bytes"
	"cmp"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"
)

// Bounds; see docs/limits.md.
const (
	// maxLineBytes is the most that is held of one stream, and maxHeldBytes of all streams.
	maxLineBytes, maxHeldBytes = 1 << 20, 64 << 20
	// promptDelay is how long an unfinished line waits for its end: a line written in parts stays whole, yet a prompt appears.
	promptDelay = 2 * time.Second
	// RedrawDelay replaces promptDelay on a terminal, and for a line with a carriage return. It is too short to be seen.
	RedrawDelay = 50 * time.Millisecond
	// blockBytes divides the sizes of stdio's buffers and of the pieces that nodes send, so a line that is cut at a multiple is no prompt.
	blockBytes = 4 << 10
)

// Source is one stream of one task.
type Source struct {
	Rank     uint32
	IsStderr bool
}

// Joiner joins pieces of output into lines. It is not safe for concurrent use.
type Joiner struct {
	emit                     func(from Source, data []byte)
	stdoutDelay, stderrDelay time.Duration
	streams                  map[Source]*stream
	// waiting are the streams whose unfinished line is emitted after a delay.
	waiting   map[Source]*stream
	heldBytes int
}

type stream struct {
	// received counts all bytes of the stream.
	received uint64
	// held is the unfinished line, and age is how long its first byte has waited.
	held []byte
	age  time.Duration
	// isRedrawn is set if held has a carriage return.
	isRedrawn bool
	// isOverlong is set from the moment a line exceeds a bound until its end. Such a line passes straight through.
	isOverlong bool
}

// New returns a Joiner that passes output to emit, which must not keep data. stdout and stderr are where emit writes; they are only
// examined for being terminals.
func New(stdout, stderr io.Writer, emit func(from Source, data []byte)) *Joiner {
	return &Joiner{
		emit: emit, stdoutDelay: delayFor(stdout), stderrDelay: delayFor(stderr),
		streams: map[Source]*stream{}, waiting: map[Source]*stream{},
	}
}

func delayFor(output io.Writer) time.Duration {
	if file, isFile := output.(*os.File); isFile {
		if info, err := file.Stat(); err == nil && info.Mode()&fs.ModeCharDevice != 0 {
			return RedrawDelay
		}
	}
	return promptDelay
}

// Write emits the lines that a piece completes, and holds the rest.
func (j *Joiner) Write(from Source, piece []byte) {
	if len(piece) == 0 {
		return
	}
	s := j.streams[from]
	if s == nil {
		s = &stream{}
		j.streams[from] = s
	}
	s.received += uint64(len(piece))
	rest := j.emitLines(from, s, piece)
	if len(rest) == 0 {
		return
	}
	if s.isOverlong || len(s.held)+len(rest) > maxLineBytes || j.heldBytes+len(rest) > maxHeldBytes {
		j.release(from, s)
		j.emit(from, rest)
		s.isOverlong = true
		return
	}
	j.hold(s, rest)
	s.isRedrawn = s.isRedrawn || bytes.IndexByte(rest, '\r') >= 0
	// A full buffer cuts a line anywhere, and the next buffer may take minutes to fill. Such a line is no prompt: it waits for its end.
	if len(piece)%blockBytes == 0 || s.received%blockBytes == 0 {
		delete(j.waiting, from)
	} else {
		j.waiting[from] = s
	}
}

// emitLines emits everything up to the last newline of a piece, and returns what follows. Each emit ends with a line, because other
// processes may write to the same file in between.
func (j *Joiner) emitLines(from Source, s *stream, piece []byte) (rest []byte) {
	firstEnd := bytes.IndexByte(piece, '\n') + 1
	if firstEnd == 0 {
		return piece
	}
	s.isOverlong = false
	if len(s.held) > 0 {
		j.hold(s, piece[:firstEnd])
		j.release(from, s)
		piece = piece[firstEnd:]
	}
	lastEnd := bytes.LastIndexByte(piece, '\n') + 1
	if lastEnd > 0 {
		j.emit(from, piece[:lastEnd])
	}
	return piece[lastEnd:]
}

func (j *Joiner) hold(s *stream, data []byte) {
	s.held = append(s.held, data...)
	j.heldBytes += len(data)
}

func (j *Joiner) release(from Source, s *stream) {
	if len(s.held) == 0 {
		return
	}
	j.emit(from, s.held)
	j.heldBytes -= len(s.held)
	s.held, s.age, s.isRedrawn = nil, 0, false
	delete(j.waiting, from)
}

// IsWaiting reports whether Advance has a line to emit sooner or later.
func (j *Joiner) IsWaiting() bool { return len(j.waiting) > 0 }

// Advance emits the unfinished lines that have waited long enough. elapsed must leave out time in which the end of a line could not
// have been read, such as while the output was blocked.
func (j *Joiner) Advance(elapsed time.Duration) {
	var due []Source
	for from, s := range j.waiting {
		s.age += elapsed
		if s.age > j.delayOf(from, s) {
			due = append(due, from)
		}
	}
	j.releaseInOrder(due)
}

func (j *Joiner) delayOf(from Source, s *stream) time.Duration {
	switch {
	case s.isRedrawn:
		return RedrawDelay
	case from.IsStderr:
		return j.stderrDelay
	default:
		return j.stdoutDelay
	}
}

// End emits the unfinished line of a stream that has ended.
func (j *Joiner) End(from Source) {
	if s := j.streams[from]; s != nil {
		j.release(from, s)
	}
}

// Flush emits all unfinished lines.
func (j *Joiner) Flush() { j.releaseInOrder(slices.Collect(maps.Keys(j.streams))) }

// releaseInOrder releases lines by rank, stdout first.
func (j *Joiner) releaseInOrder(sources []Source) {
	position := func(from Source) uint64 {
		if from.IsStderr {
			return 2*uint64(from.Rank) + 1
		}
		return 2 * uint64(from.Rank)
	}
	slices.SortFunc(sources, func(x, y Source) int { return cmp.Compare(position(x), position(y)) })
	for _, from := range sources {
		j.release(from, j.streams[from])
	}
}
