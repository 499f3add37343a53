package firsterror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"strings"
	"time"
)

// This file decides which part of a file is searched, and reads it.
//
// The window ends with the file, and begins one block before the first error of the crash there. So the errors of the
// other ranks do not count towards its size, and an error that ordinary output has buried stays outside.

const (
	// blockBytes holds the tracebacks and C++ frames of eight ranks.
	blockBytes = 256 << 10
	// maxCrashBytes has 16 KiB for each of 16,384 ranks.
	maxCrashBytes = 256 << 20
	// maxNodeCrashBytes is more than the ranks of one node print. A larger crash is that of many nodes.
	maxNodeCrashBytes = 1 << 20
	// sampledErrors is after how many errors a block is taken for a part of the crash. A program that trains on
	// between its tracebacks has logged steps by then.
	sampledErrors = 16
	// patience is how long a file system may take for one call.
	patience = 3 * time.Second
)

// These errors are shown to the user.
var (
	errNoAnswer = errors.New("its file system did not answer within 3 s")
	errTooSlow  = errors.New("it could not be read within 15 s")
	errTooLarge = errors.New("it ends in more than 256 MiB of errors")
)

// logFile is an open file.
type logFile interface {
	io.ReaderAt
	io.Closer
	Stat() (fs.FileInfo, error)
}

// window is the part of a file that is searched.
type window struct {
	File
	opened logFile
	rules  []rule
	// begin and end are offsets, and modified is the time of the last line.
	begin, end int64
	modified   time.Time
}

// call makes a call to the file system with the reader's rights. The call may go on after an error.
func (w *window) call(ctx context.Context, f func() error) error {
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := w.Reader.Within(limited, f)
	switch {
	case ctx.Err() != nil:
		return errTooSlow
	case errors.Is(err, context.DeadlineExceeded):
		return errNoAnswer
	}
	return err
}

// openTail opens the file, with its last bytes as the window.
func (w *window) openTail(ctx context.Context, open func(string) (logFile, error), length int64) error {
	var opened logFile
	var info fs.FileInfo
	path := w.Path
	err := w.call(ctx, func() (err error) {
		if opened, err = open(path); err == nil {
			info, err = opened.Stat()
		}
		return err
	})
	if err != nil {
		return err // The runtime closes a file that is left behind.
	}
	if wasTruncated := w.From > info.Size(); wasTruncated {
		w.From = 0
	}
	w.opened, w.begin, w.end, w.modified = opened, max(w.From, info.Size()-length), info.Size(), info.ModTime()
	return nil
}

// close does not wait, because the file system may hang.
func (w *window) close() { go w.opened.Close() }

func (w *window) read(ctx context.Context, from, to int64) ([]byte, error) {
	data := make([]byte, to-from)
	err := w.call(ctx, func() error {
		n, err := w.opened.ReadAt(data, from)
		if data = data[:n]; errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

// widen moves the beginning back over the crash. It returns errTooLarge if the window would exceed limit.
func (w *window) widen(ctx context.Context, limit int64) error {
	for blockEnd := w.end; w.begin > w.From; {
		block, err := w.read(ctx, w.begin, blockEnd)
		if err != nil {
			return err
		}
		offset, isCrash := findCrash(block, w.rules)
		if !isCrash {
			return nil
		}
		blockEnd = w.begin + offset
		if w.end-blockEnd > limit {
			return errTooLarge
		}
		w.begin = max(w.From, blockEnd-blockBytes)
	}
	return nil
}

// findCrash returns the offset of the first line that ends an error of a crash, unless the block shows training.
func findCrash(block []byte, rules []rule) (offset int64, isCrash bool) {
	s := &stream{}
	sc := newScanner(s, rules, 0)
	exceptions := 0 // Many programs catch the exception, print its traceback, and exit.
	for line := range splitLines(block) {
		if s.crashes+exceptions == 0 {
			offset = sc.offset
		}
		before := len(sc.found)
		if sc.scanLine(line); len(sc.found) > before && sc.found[before].isException {
			exceptions++
		}
		if max(s.crashes, exceptions) == sampledErrors {
			break
		}
	}
	return offset, (s.crashes > 0 || exceptions == sampledErrors) && s.steps < stepsToSurvive
}

// scan returns the errors in the window, and fills in their stream.
func (w *window) scan(ctx context.Context, s *stream) ([]*finding, error) {
	const chunkBytes = 4 * blockBytes // Slow storage takes its time for each call.
	sc := newScanner(s, w.rules, w.begin)
	for isLast := w.begin == w.end; !isLast; {
		chunk, err := w.read(ctx, sc.offset, min(w.end, sc.offset+chunkBytes))
		if err != nil {
			return nil, err
		}
		isLast = len(chunk) < chunkBytes
		if lineEnd := bytes.LastIndexAny(chunk, "\r\n") + 1; !isLast && lineEnd > chunkBytes/2 {
			chunk = chunk[:lineEnd]
		}
		sc.forgetRepeats()
		for line := range splitLines(chunk) {
			sc.scanLine(line)
		}
	}
	return sc.listUnsurvived(), nil
}

// splitLines yields the lines with their ends. A progress bar ends its lines with a carriage return.
func splitLines(data []byte) iter.Seq[string] {
	return strings.Lines(strings.ReplaceAll(string(data), "\r", "\n"))
}
