package joblog

import (
	"bytes"
	"context"
	"math"
	"slices"

	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// This file tells the job's lines from those that other nodes and other jobs write to the same file. The position of a
// descriptor is the end of its last write. So what lies beyond the positions of all writers here is somebody else's, and
// the line just before is this node's.

const (
	// sharedRounds is for how much longer a file counts as shared whenever another training is seen in it. Often all
	// nodes print at the start, and only one goes on.
	sharedRounds = 15
	// maxSharedRounds outlasts the time for which a busy writer here hides a rare one.
	maxSharedRounds = 300
)

// sharing is what is known of a file's writers.
type sharing struct {
	// writers are the job's descriptors on this node. wasSearched is set once they were looked for.
	writers     []descriptor
	wasSearched bool
	// lastPosition is theirs in the last round, and stalePosition the one that they had when the file was truncated.
	lastPosition, stalePosition int64
	// hasOtherWriters is set once any foreign line was seen, and hasOtherProgram once that was a loss or an error.
	hasOtherWriters, hasOtherProgram bool
	// hadForeignEnd is set if the last round has seen one.
	hadForeignEnd bool
	// roundsLeft counts down the rounds in which only this node's last line is read.
	roundsLeft int
	// isAbandoned is set once a named file has been read after its writers have closed it.
	isAbandoned bool
}

// isOn reports whether lines of this node may stay unread.
func (s *sharing) isOn() bool { return s.roundsLeft > 0 }

func (s *sharing) isOpen() bool { return slices.ContainsFunc(s.writers, descriptor.isOpen) }

// findPosition returns where the last write of this node has ended; 0 if there was none, and -1 if the file is closed.
func (s *sharing) findPosition() int64 {
	position := int64(-1)
	for _, d := range s.writers {
		if state, ok := d.readState(); ok && state.position > position && d.isOpen() {
			position = state.position
		}
	}
	if position == s.stalePosition {
		return 0
	}
	s.lastPosition, s.stalePosition = position, 0
	return position
}

// rename takes in that a step names a file. Another step has other descriptors.
func (f *file) rename(step uint32) {
	if f.namedBy != step {
		f.namedBy, f.sharing.writers, f.sharing.wasSearched = step, nil, false
	}
}

// readOwnOutput reads a named file that other jobs may name too.
func (r *reader) readOwnOutput(ctx context.Context, f *file, isLast bool) error {
	s := &f.sharing
	switch {
	case s.isOpen():
		s.isAbandoned = false
		return r.readAppended(ctx, f, isLast)
	case !s.wasSearched && !isLast: // Its step may not have started yet, so the file only gets its place.
		state, err := r.fetch(ctx, f, 0, 0)
		if err == nil {
			f.place(state)
		}
		return err
	case s.isAbandoned:
		f.isPlaced = false
	}
	err := r.readRest(ctx, f, isLast)
	s.isAbandoned = len(s.writers) > 0 && r.budget > 0
	return err
}

// readRest reads a file without an open writer here, unless its lines may be another training's.
func (r *reader) readRest(ctx context.Context, f *file, isLast bool) error {
	if f.sharing.isOn() {
		return nil
	}
	return r.readUntil(ctx, f, math.MaxInt64, isLast)
}

// readOverwritten reads a file that was opened as by ">". Another writer replaces its lines instead of adding to them.
func (r *reader) readOverwritten(ctx context.Context, f *file, isLast bool) error {
	position, size, err := r.measure(ctx, f)
	if err != nil || position < 0 {
		return err
	}
	if err := r.lookForOthers(ctx, f, position, position, size); err != nil {
		return err
	}
	return r.readUntil(ctx, f, position, isLast)
}

func (r *reader) readAppended(ctx context.Context, f *file, isLast bool) error {
	position, size, err := r.measure(ctx, f)
	if err != nil || position < 0 {
		return err
	}
	if n := f.found; n != nil && n.hasMissedLines {
		if position == f.offset {
			if err := r.rewindOneLine(ctx, f); err != nil {
				return err
			}
		}
		n.hasMissedLines = false
	}
	if err := r.lookForOthers(ctx, f, position, max(position, f.offset), size); err != nil {
		return err
	}
	if f.sharing.isOn() && position > f.offset {
		err = r.readLineBefore(ctx, f, position)
	} else {
		err = r.readUntil(ctx, f, position, isLast)
	}
	if f.sharing.hadForeignEnd && r.budget > 0 {
		f.offset = max(f.offset, size)
		if position == 0 {
			f.start = size
		}
	}
	return err
}

// measure returns the position of a file's writers here, and its size.
func (r *reader) measure(ctx context.Context, f *file) (position, size int64, err error) {
	// The size comes first, or a write in between would look like somebody else's.
	state, err := r.fetch(ctx, f, 0, 0)
	if err != nil {
		return 0, 0, err
	}
	f.place(state)
	return f.sharing.findPosition(), state.size, nil
}

// lookForOthers takes in the foreign lines between two offsets.
func (r *reader) lookForOthers(ctx context.Context, f *file, position, from, size int64) error {
	s := &f.sharing
	// If nothing was written here yet, the first such lines may be those of the script's last command.
	mayBeScripts := position == 0 && !s.hadForeignEnd
	s.roundsLeft, s.hadForeignEnd = max(0, s.roundsLeft-1), size > from
	if !s.hadForeignEnd {
		return nil
	}
	if mayBeScripts {
		s.roundsLeft = max(1, s.roundsLeft)
		return nil
	}
	foreign, err := r.fetch(ctx, f, from, min(maxLine, size-from))
	if err != nil {
		return err
	}
	// A few lines without a loss, such as a monitor's, do no harm among this node's.
	text := bytes.ToLower(foreign.data)
	if len(text) == maxLine || bytes.Contains(text, []byte("loss")) {
		s.roundsLeft = min(s.roundsLeft+sharedRounds, maxSharedRounds)
	}
	s.hasOtherWriters = true
	s.hasOtherProgram = s.hasOtherProgram || s.isOn() || bytes.Contains(text, []byte("error"))
	return nil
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
		f.scanner.NoteSkippedLines()
		err = errShared
	}
	f.offset = from + int64(skipped)
	f.scanner.NoteReading(now)
	r.scanLines(ctx, f, c.data[skipped:], true)
	f.readAt = now
	return err
}
