package joblog

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	chunkBytes = 256 << 10
	// maxLine leaves room for a few hundred metrics. A longer line is read in pieces.
	maxLine = 16 << 10
	// maxBacklog is what the reader may fall behind in a file before it skips to the last chunk.
	maxBacklog = 32 << 20
	// failuresToWarn lets a file system be slow for a moment.
	failuresToWarn = 5
	// lineBreaks includes NUL, of which the holes in a file consist.
	lineBreaks = "\n\r\x00"
)

// These errors are shown to the user.
var (
	errSkipped      = errors.New("it is printed faster than it can be read; print less")
	errTooManyFiles = errors.New("it goes to too many files on one node; use fewer")
	errShared       = errors.New("other nodes or jobs append to the same log; give each its own file")
	errNoAnswer     = errors.New("the file system of a log does not answer")
	errUnreadable   = errors.New("a log cannot be read with the user's rights; check its permissions")
)

// reader passes the new lines of files to their scanners.
type reader struct {
	user userThreads
	// budget is the time that is left for lines in this round, and printed has the files that had any.
	budget  time.Duration
	printed []*file
}

// chunk is a part of a file, with the file's state.
type chunk struct {
	data []byte
	size int64
	id   identity
}

// read reads what was added to a file. It returns an error if the user should know that some of it stays unread.
func (r *reader) read(ctx context.Context, f *file, isLast bool) error {
	var err error
	f.lastReadAt = f.readAt
	switch {
	case f.found != nil:
		err = r.readFound(ctx, f, isLast)
	case f.MayBeShared:
		err = r.readOwnOutput(ctx, f, isLast)
		f.isDone = isLast
	default:
		err = r.readUntil(ctx, f, math.MaxInt64, isLast)
		f.isDone = isLast
	}
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, rights.ErrNotRegular):
		f.isPlaced = true // All that it will hold is new.
		return nil
	case err == nil, errors.Is(err, errSkipped), errors.Is(err, errShared):
		f.failures = 0
		return err
	}
	f.failures++
	switch {
	case f.failures < failuresToWarn && !isLast:
		return nil
	case errors.Is(err, errNoAnswer):
		return err
	}
	return errUnreadable
}

// readUntil reads up to an offset or the file's end, as far as the budget lasts.
func (r *reader) readUntil(ctx context.Context, f *file, end int64, isLast bool) error {
	now := clustertime.Now()
	for {
		length := min(chunkBytes, end-f.offset)
		if !f.isPlaced || r.budget <= 0 {
			length = 0
		}
		c, err := r.fetch(ctx, f, f.offset, length)
		if err != nil {
			return err
		}
		end = min(end, c.size)
		if hasMoved := f.place(c); hasMoved {
			continue
		}
		if f.found != nil && !f.found.isOutput && bytes.IndexByte(c.data, 0) >= 0 {
			f.found.isBinary = true
			return nil
		}
		if f.offset >= f.backlogEnd { // However long it takes to read a burst, it has come at once.
			f.scanner.NoteReading(now)
		}
		reachesEnd := f.offset+int64(len(c.data)) >= end
		isScanned := r.scanLines(ctx, f, c.data, isLast && reachesEnd)
		switch {
		case isScanned && reachesEnd:
			f.readAt, f.backlogEnd = now, 0
			return nil
		case !isScanned || len(c.data) < chunkBytes:
			return f.fallBehind(end, isLast)
		}
	}
}

// place moves the offset if a file is new, truncated or replaced, and reports whether it has done so.
func (f *file) place(c chunk) (hasMoved bool) {
	before := f.offset
	isReplaced := f.id != (identity{}) && f.id != c.id
	switch {
	case !f.isPlaced:
		f.start, f.offset, f.isPlaced = c.size, c.size, true
	case c.size < f.offset || isReplaced && f.start == 0: // A copy of a file would bring back what was before the start.
		f.start, f.offset, f.replayUntil = 0, 0, 0
		f.beforeTraining, f.errorsFrom, f.backlogEnd = 0, 0, 0
		f.sharing.stalePosition = f.sharing.lastPosition
	}
	f.id, f.replayUntil = c.id, min(f.replayUntil, c.size)
	f.offset = max(f.offset, f.replayUntil-chunkBytes)
	return f.offset != before
}

// fallBehind leaves the lines up to end for later rounds, unless they are too many.
func (f *file) fallBehind(end int64, isLast bool) error {
	if f.offset >= f.backlogEnd {
		f.backlogEnd = end
	}
	if end-f.offset > maxLine { // The bars in a sibling get ahead.
		f.scanner.NoteGap()
	}
	if end-f.offset <= maxBacklog && !isLast {
		return nil
	}
	f.offset = max(f.offset, end-chunkBytes)
	return errSkipped
}

// scanLines consumes the whole lines at a file's offset. It reports false if the budget has run out before.
func (r *reader) scanLines(ctx context.Context, f *file, data []byte, isLast bool) bool {
	began := time.Now()
	defer func() { r.budget -= time.Since(began) }()
	for len(data) > 0 {
		if time.Since(began) >= r.budget || ctx.Err() != nil {
			return false
		}
		line := data[:min(len(data), maxLine)]
		if end := bytes.IndexAny(line, lineBreaks); end >= 0 {
			line = line[:end]
		} else if len(line) < maxLine && !isLast {
			break
		}
		rest := bytes.TrimLeft(data[len(line):], lineBreaks)
		r.scanLine(f, line)
		f.offset += int64(len(data) - len(rest))
		data = rest
	}
	return true
}

func (r *reader) scanLine(f *file, line []byte) {
	if line = trainlog.StripColours(line); len(line) == 0 || trainlog.IsShellTrace(line) {
		return
	}
	// A library's own log may quote the job's command line, and with it the pattern.
	if f.found == nil || f.found.isOutput {
		f.scanner.MatchFailure(line)
	}
	if f.offset < f.replayUntil {
		f.scanner.Replay(line, f.readAt)
	} else {
		// A warning about a silence must not end that silence. It may follow an unfinished line of the program.
		if !slices.Contains(r.printed, f) && !bytes.Contains(line, []byte(notation.WarningPrefix)) {
			r.printed = append(r.printed, f)
		}
		f.scanner.Scan(line, f.readAt)
		if f.errors.EndsUncaught(line) {
			f.errorTime, f.errorRises = clustertime.Now(), f.scanner.Rises()
		}
	}
	if f.found == nil && !f.IsSpool && f.scanner.WasNamedFormat() {
		f.hasNamedFormat = true
	}
}

// fetch reads up to length bytes at an offset. It opens the file anew, which makes NFS look for changes.
func (r *reader) fetch(ctx context.Context, f *file, offset, length int64) (chunk, error) {
	source, user := f.Source, r.user
	var found *finding
	var pin *pin
	if f.found != nil {
		found, pin = new(f.found.finding), f.found.pin
	}
	return await(ctx, &f.isBusy, func() (c chunk, err error) {
		open := func() (*os.File, error) { return rights.OpenOutput(source.Path, !source.IsSpool) }
		if source.IsSpool {
			return readChunk(open, offset, length)
		}
		if found != nil && !found.isOnHost {
			handle, err := pin.take(found)
			if err != nil {
				return chunk{}, err
			}
			defer pin.putBack(handle)
			open = func() (*os.File, error) { return rights.OpenRegular(pathOfHandle(handle)) }
		}
		err = user.Do(func() (err error) {
			c, err = readChunk(open, offset, length)
			return err
		})
		if err == nil && found != nil && c.id != found.id {
			return chunk{}, fs.ErrNotExist
		}
		return c, err
	})
}

func readChunk(open func() (*os.File, error), offset, length int64) (chunk, error) {
	opened, err := open()
	if err != nil {
		return chunk{}, err
	}
	defer opened.Close()
	info, err := opened.Stat()
	if err != nil {
		return chunk{}, err
	}
	data := make([]byte, max(0, min(length, info.Size()-offset)))
	n, err := opened.ReadAt(data, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return chunk{data[:n], info.Size(), identify(info)}, err
}

func identify(info fs.FileInfo) identity {
	stat := info.Sys().(*syscall.Stat_t)
	return identity{stat.Dev, stat.Ino}
}

// await waits a while for a call that a file system may block. No second call begins while one is left behind.
func await[T any](ctx context.Context, isBusy *atomic.Bool, call func() (T, error)) (none T, _ error) {
	if ctx.Err() != nil || !isBusy.CompareAndSwap(false, true) {
		return none, errNoAnswer
	}
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = call()
		isBusy.Store(false)
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return none, errNoAnswer
}
