package joblog

import (
	"bytes"
	"context"
	"math"
	"slices"

	"github.com/muster-hpc/muster/ops/clustertime"
)

// sharedRounds is for how long a file counts as shared after another writer was seen. Often all nodes print at the
// start, and only one goes on.
const sharedRounds = 15

// foundFile is the state of a file that a search has found.
//
// Other nodes and other jobs may append to it. The position of a descriptor is the end of its last write, so what lies
// beyond the positions of all writers here is somebody else's, and the line just before is this node's.
type foundFile struct {
	finding
	pin             *pin
	isBinary        bool
	hasOtherWriters bool
	// hasMissedLines is set if the file has grown during the attempt before it was found.
	hasMissedLines bool
	// sharedFor counts down the rounds in which only this node's last line is read.
	sharedFor int
}

// findPosition returns where the last write of this node has ended; -1 if the file has been closed.
func (n *finding) findPosition() int64 {
	position := int64(-1)
	for _, d := range n.writers {
		if state, ok := d.readState(); ok && state.position > position && d.isOpen() {
			position = state.position
		}
	}
	return position
}

// reopen takes in that a search has found a file again.
func (f *file) reopen(n *finding) {
	if f.isDone {
		f.isDone, f.found.pin = false, new(pin)
		if n.keepsContent && f.start > 0 { // Another job may have written in between.
			f.found.hasMissedLines = n.size > f.offset
			f.offset = n.size
		}
	}
	if isInodeReused := !n.created.Equal(f.found.created); isInodeReused {
		f.start, f.offset, f.found.isBinary = 0, 0, false
	}
	f.Path, f.found.finding = n.path, *n
}

func (r *reader) readFound(ctx context.Context, f *file, isLast bool) error {
	n := f.found
	if f.isDone {
		return nil
	}
	switch {
	case n.isBinary || !slices.ContainsFunc(n.writers, descriptor.isOpen):
		return r.readClosed(ctx, f, isLast)
	case n.keepsContent:
		return r.readAppended(ctx, f, isLast)
	default:
		return r.readUntil(ctx, f, n.findPosition(), isLast)
	}
}

// readClosed reads what a file's writers have printed last.
func (r *reader) readClosed(ctx context.Context, f *file, isLast bool) (err error) {
	if !f.found.isBinary && f.found.sharedFor == 0 {
		err = r.readUntil(ctx, f, math.MaxInt64, isLast)
	}
	if r.budget > 0 {
		f.isDone = true
		f.found.pin.release()
	}
	return err
}

func (r *reader) readAppended(ctx context.Context, f *file, isLast bool) error {
	// The size comes first, or a write in between would look like somebody else's.
	state, err := r.fetch(ctx, f, 0, 0)
	n, position := f.found, f.found.findPosition()
	if err != nil || position < 0 {
		return err
	}
	f.place(state)
	if n.hasMissedLines && position == f.offset {
		if err := r.rewindOneLine(ctx, f); err != nil {
			return err
		}
	}
	n.hasMissedLines = false
	n.sharedFor = max(0, n.sharedFor-1)
	foreignStart := max(position, f.offset)
	hasForeignEnd := state.size > foreignStart
	switch {
	case hasForeignEnd && position == 0: // Nothing was written here yet, and the lines may be those of the script's last command.
		n.sharedFor, f.start = max(1, n.sharedFor), state.size
	case hasForeignEnd:
		foreign, err := r.fetch(ctx, f, foreignStart, min(maxLine, state.size-foreignStart))
		if err != nil {
			return err
		}
		// A few lines without a loss, such as a monitor's, do no harm among this node's.
		if len(foreign.data) == maxLine || bytes.Contains(bytes.ToLower(foreign.data), []byte("loss")) {
			n.sharedFor = sharedRounds
		}
		n.hasOtherWriters = true
	}
	if n.sharedFor > 0 && position > f.offset {
		err = r.readLineBefore(ctx, f, position)
	} else {
		err = r.readUntil(ctx, f, position, isLast)
	}
	if hasForeignEnd && r.budget > 0 {
		f.offset = max(f.offset, state.size)
	}
	return err
}

// rewindOneLine goes back to the last line of a writer that has been silent since its file was found. The lines before
// it may be an earlier attempt's, so they only show whether its counter has risen.
func (r *reader) rewindOneLine(ctx context.Context, f *file) error {
	from := max(0, f.offset-maxLine)
	c, err := r.fetch(ctx, f, from, f.offset-from)
	if err != nil {
		return err
	}
	earlier := c.data[:findLastLine(c.data)]
	f.offset = from + int64(len(earlier))
	f.start = min(f.start, f.offset)
	for line := range bytes.FieldsFuncSeq(earlier, func(r rune) bool { return r == '\n' || r == '\r' }) {
		f.scanner.NoteCounter(line)
	}
	return nil
}

func findLastLine(data []byte) int {
	return bytes.LastIndexAny(bytes.TrimRight(data, lineBreaks), lineBreaks) + 1
}

// readLineBefore skips to the line that ends at a position, and reads it.
func (r *reader) readLineBefore(ctx context.Context, f *file, position int64) error {
	from, now := max(f.offset, position-maxLine), clustertime.Now()
	c, err := r.fetch(ctx, f, from, position-from)
	if err != nil {
		return err
	}
	skipped := findLastLine(c.data)
	if skipped > 0 {
		f.scanner.NoteGap()
		err = errShared
	}
	f.offset = from + int64(skipped)
	r.scanLines(ctx, f, c.data[skipped:], true)
	f.readAt = now
	return err
}
