// Package joblog reads a job's progress and failures from its output files, so that its program needs no change.
//
// Invariants: files are read with the user's rights, and only from where they ended when they were first seen: what an earlier attempt
// printed never fails this one. No line of output leaves the package. It runs on the first node of an attempt, and ends nothing itself.
package joblog

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/clustertime"
	"github.com/muster-hpc/muster/ops/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	interval = 2 * time.Second
	// maxFiles covers the script's two streams, a progress file, and those of a node's tasks.
	maxFiles = 32
	// maxRead bounds the cost of a job that floods its output: of what a file has grown by in an interval, only the end is read.
	maxRead = 1 << 20
	// patience keeps a hung file system from delaying a start, an end or the cleanup for longer.
	patience = 5 * time.Second
)

// Config is the input of a Follower.
type Config struct {
	Policy *apiv1.RecoveryPolicy
	User   func() (rights.User, error)
	// Memory is a file that keeps where the reading began, for the next agent. It may be empty.
	Memory string
	// Progressed and Failed are called by Run. lossMicros may be nil.
	Progressed func(step uint64, lossMicros *int64)
	Failed     func(context.Context, *apiv1.BadOutput)
	// Trained is called by Run for each line of a training step. It may be nil.
	Trained func(step uint64)
	// FiniteLoss is called by Run after Trained, if the line's loss shows that the training has not diverged. It may be nil.
	FiniteLoss func(*apiv1.FiniteLoss)
}

// Follower reads the output of one attempt. Its methods are safe for concurrent use.
type Follower struct {
	cfg     Config
	scanner *scanner
	// offsets belongs to Run. It has the files that it has seen.
	offsets map[string]int64
	starts  []start
	due     wake.Signal
	asked   chan question
	// done is closed when Run returns.
	done chan struct{}

	mu    sync.Mutex
	paths []string
}

// start is where a file ended when it was first seen.
type start struct {
	Path   string
	Offset int64
}

// question asks Run to read everything, and then to close read. isLast includes lines that lack their end.
type question struct {
	read   chan struct{}
	isLast bool
}

// New returns nil if the policy asks for no pattern.
func New(cfg Config) (*Follower, error) {
	s, err := newScanner(cfg.Policy)
	if s == nil {
		return nil, err
	}
	s.trained, s.losses.report = cfg.Trained, cfg.FiniteLoss
	f := &Follower{cfg: cfg, scanner: s, offsets: map[string]int64{}, due: wake.NewSignal(), asked: make(chan question), done: make(chan struct{})}
	return f, nil
}

// recall goes back to where an earlier agent began. Reading lines twice does no harm.
func (f *Follower) recall() {
	if data, err := os.ReadFile(f.cfg.Memory); err == nil && json.Unmarshal(data, &f.starts) == nil {
		for _, s := range f.starts {
			f.offsets[s.Path] = s.Offset
			f.Add(s.Path)
		}
	}
}

// remember notes the start of a file. If that fails, the next agent begins at the file's end.
func (f *Follower) remember(path string, offset int64) {
	if len(f.starts) == maxFiles {
		f.starts = slices.Delete(f.starts, 2, 3)
	}
	f.starts = append(f.starts, start{path, offset})
	if data, err := json.Marshal(f.starts); err == nil && f.cfg.Memory != "" && os.MkdirAll(filepath.Dir(f.cfg.Memory), 0o711) == nil {
		_ = os.WriteFile(f.cfg.Memory, data, 0o600)
	}
}

// Add names a file to follow, unless it is known. The oldest makes room for it, apart from the first two, which are the script's.
func (f *Follower) Add(path string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if path == "" || slices.Contains(f.paths, path) {
		return
	}
	if len(f.paths) == maxFiles {
		f.paths = slices.Delete(slices.Clone(f.paths), 2, 3)
	}
	f.paths = append(f.paths, path)
	f.due.Notify()
}

// CatchUp waits a while until Run has read what the files hold now, and reported a failure in it.
func (f *Follower) CatchUp(ctx context.Context) { f.ask(ctx, false) }

// ReadToEnd is CatchUp when nothing writes any more, so that a last line counts without its line break.
func (f *Follower) ReadToEnd(ctx context.Context) { f.ask(ctx, true) }

func (f *Follower) ask(ctx context.Context, isLast bool) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for asked, read := f.asked, make(chan struct{}); ; asked = nil {
		select {
		case asked <- question{read, isLast}:
			continue
		case <-read:
		case <-f.done:
		case <-ctx.Done():
		}
		return
	}
}

// Run reads until the first failure, or the end of ctx.
func (f *Follower) Run(ctx context.Context) {
	defer close(f.done)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	f.recall()
	user, err := f.cfg.User()
	for {
		var q question
		select {
		case <-ctx.Done():
			return
		case q = <-f.asked:
		case <-f.due:
		case <-ticker.C:
		}
		if err != nil { // The name service may come back.
			user, err = f.cfg.User()
		}
		if err == nil {
			if bad := f.readAll(ctx, user, q.isLast); bad != nil {
				f.cfg.Failed(ctx, bad)
				return
			}
		}
		if q.read != nil {
			close(q.read)
		}
	}
}

func (f *Follower) readAll(ctx context.Context, user rights.User, isLast bool) *apiv1.BadOutput {
	f.mu.Lock()
	paths := f.paths
	f.mu.Unlock()
	hasSign, now := false, clustertime.Now()
	for _, path := range paths {
		for line := range bytes.FieldsFuncSeq(f.readNewLines(ctx, user, path, isLast), func(r rune) bool { return r == '\n' || r == '\r' }) {
			isSign, bad := f.scanner.scan(line, now)
			if hasSign = hasSign || isSign; bad != nil {
				return bad
			}
		}
	}
	if f.scanner.quietUntil = now; hasSign {
		f.cfg.Progressed(f.scanner.step, f.scanner.lossMicros)
	}
	return nil
}

// readNewLines returns the whole lines that were appended to a file.
func (f *Follower) readNewLines(ctx context.Context, user rights.User, path string, isLast bool) []byte {
	from, isKnown := f.offsets[path]
	var data []byte
	err := user.Within(ctx, func() error {
		file, err := rights.OpenRegular(path)
		if err != nil {
			return err
		}
		defer file.Close()
		size, err := file.Seek(0, io.SeekEnd)
		switch {
		case err != nil:
			return err
		case !isKnown:
			from = size
		case size < from: // It was truncated.
			from = 0
		}
		from = max(from, size-maxRead)
		data = make([]byte, size-from)
		_, err = file.ReadAt(data, from)
		return err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		from, data = 0, nil
	case err != nil:
		return nil
	}
	if !isKnown {
		f.remember(path, from)
	}
	if !isLast {
		data = data[:bytes.LastIndexAny(data, "\n\r")+1]
	}
	f.offsets[path] = from + int64(len(data))
	return data
}
