package firsterror

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// maxFileBytes holds the tracebacks and C++ frames of eight ranks. maxStepBytes bounds the delay of a step's report.
	maxFileBytes, maxStepBytes = 256 << 10, 2 << 20
	// readTimeout keeps a file system that hangs from delaying that report.
	readTimeout = 2 * time.Second
	// markInterval is the precision of a line's age.
	markInterval = 10 * time.Second
)

// File is a file that a step's tasks have written.
type File struct {
	Path string
	// Reader is the user who reads it.
	Reader rights.User
	// From is its size before the step.
	From int64
	// IsLocal is set if it has only the lines of this node's tasks.
	IsLocal bool
	// HasFailed is set if its task has failed by itself, and FailedFirst if that was the first on this node.
	HasFailed, FailedFirst bool
}

// Step is a step that has ended.
type Step struct {
	// Files may name a path once for each task that has written it.
	Files []File
	// HasSucceeded is set if all its tasks here have exited with 0.
	HasSucceeded bool
	// Recovery and Settings have the error rules of the job and of the site. Both may be nil.
	Recovery *apiv1.RecoveryPolicy
	Settings *apiv1.Settings
}

// mark says that a file had a size at a time.
type mark struct {
	size int64
	time time.Time
}

// Finder finds first errors. The zero value is ready, and it is safe for concurrent use.
type Finder struct {
	mu sync.Mutex
	// marks has the growth of each spool file, oldest first. The map is replaced, not changed.
	marks map[string][]mark
}

// Run notes how the files grow that listSpools returns, until ctx ends. They are the agent's own, and local.
func (f *Finder) Run(ctx context.Context, listSpools func() []string) {
	for wake.Sleep(ctx, markInterval) {
		f.noteSizes(listSpools())
	}
}

func (f *Finder) noteSizes(paths []string) {
	next := map[string][]mark{}
	for _, path := range paths {
		info, err := os.Lstat(path)
		if err != nil {
			continue
		}
		marks := f.marksOf(path)
		if len(marks) == 0 || marks[len(marks)-1].size < info.Size() {
			marks = append(marks, mark{info.Size(), info.ModTime()})
		}
		const maxMarks = int(maxAge/markInterval) + 3 // The first one is then too old, and so is all before it.
		next[path] = marks[max(0, len(marks)-maxMarks):]
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.marks = next
}

func (f *Finder) marksOf(path string) []mark {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.marks[path]
}

// Find reads the ends of a step's files. It leaves out a file that cannot be read, such as a device.
func (f *Finder) Find(ctx context.Context, step Step) Result {
	return findIn(f.read(ctx, step.Files), step)
}

// TailBytes is how much of a file's end is searched.
const TailBytes = maxFileBytes

// FindInTail returns the first error in the end of a failed task's output; nil if there is none.
func FindInTail(tail string, recovery *apiv1.RecoveryPolicy) *apiv1.ProgramError {
	only := &stream{text: tail, modified: time.Now(), hasFailed: true, failedFirst: true}
	return findIn([]*stream{only}, Step{Recovery: recovery}).Error
}

func findIn(streams []*stream, step Step) Result {
	rules := listGivenRules(step.Recovery, step.Settings)
	var found []*finding
	for _, s := range streams {
		found = append(found, scan(s, rules)...)
	}
	return choose(withoutHarmless(withoutSurvived(found, streams, time.Now()), step.HasSucceeded))
}

func (f *Finder) read(ctx context.Context, files []File) (streams []*stream) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	files = distinctFiles(files)
	left := int64(maxStepBytes)
	for i, file := range files {
		if ctx.Err() != nil {
			break
		}
		limit := left / int64(len(files)-i)
		if file.FailedFirst {
			limit = left
		}
		var s *stream
		err := file.Reader.Within(ctx, func() (err error) {
			s, err = readTail(file, min(limit, maxFileBytes))
			return err
		})
		if err == nil {
			s.marks = f.marksOf(file.Path)
			streams, left = append(streams, s), left-int64(len(s.text))
		}
	}
	return streams
}

// distinctFiles returns each path once, with the worst end of its tasks, and those of failed tasks first.
func distinctFiles(files []File) (distinct []File) {
	isTaken := map[string]bool{os.DevNull: true}
	take := func(isWanted func(File) bool) {
		for _, file := range files {
			if isWanted(file) && !isTaken[file.Path] {
				distinct, isTaken[file.Path] = append(distinct, file), true
			}
		}
	}
	take(func(f File) bool { return f.FailedFirst })
	take(func(f File) bool { return f.HasFailed })
	take(func(File) bool { return true })
	return distinct
}

func readTail(file File, limit int64) (*stream, error) {
	opened, err := rights.OpenRegular(file.Path)
	if err != nil {
		return nil, err
	}
	defer opened.Close()
	info, err := opened.Stat()
	if err != nil {
		return nil, err
	}
	if wasTruncated := file.From > info.Size(); wasTruncated {
		file.From = 0
	}
	begin := max(file.From, info.Size()-limit)
	data := make([]byte, info.Size()-begin)
	n, err := opened.ReadAt(data, begin)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return &stream{
		text: string(data[:n]), begin: begin, modified: info.ModTime(),
		isLocal: file.IsLocal, hasFailed: file.HasFailed, failedFirst: file.FailedFirst,
	}, nil
}
