package joblog

import (
	"bytes"
	"context"
)

// foundFile is the state of a file that a search has found.
type foundFile struct {
	finding
	pin      *pin
	isBinary bool
	// hasMissedLines is set if the file has grown during the attempt before it was found.
	hasMissedLines bool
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
		f.start, f.offset, f.beforeTraining, f.errorsFrom, f.found.isBinary = 0, 0, 0, 0, false
	}
	f.Path, f.found.finding, f.sharing.writers = n.path, *n, n.writers
}

func (r *reader) readFound(ctx context.Context, f *file, isLast bool) error {
	n := f.found
	if f.isDone {
		return nil
	}
	switch {
	case n.isBinary || !f.sharing.isOpen():
		return r.readClosed(ctx, f, isLast)
	case n.keepsContent:
		return r.readAppended(ctx, f, isLast)
	default:
		return r.readOverwritten(ctx, f, isLast)
	}
}

// readClosed reads what a file's writers have printed last.
func (r *reader) readClosed(ctx context.Context, f *file, isLast bool) (err error) {
	if !f.found.isBinary {
		err = r.readRest(ctx, f, isLast)
	}
	if r.budget > 0 {
		f.isDone = true
		f.found.pin.release()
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
