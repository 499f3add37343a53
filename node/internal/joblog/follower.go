// Package joblog reads a job's progress and failures from its output files, so that its program needs no change.
//
// Invariants: files are read with the user's rights, and only from where they ended when they were first seen: what an earlier attempt
// printed never fails this one. No line of output leaves the package. It runs on the first node of an attempt, and ends nothing itself.
package joblog

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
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
	// Progressed and Failed are called by Run. lossMicros may be nil.
	Progressed func(step uint64, lossMicros *int64)
	Failed     func(context.Context, *apiv1.BadOutput)
}

// Follower reads the output of one attempt. Its methods are safe for concurrent use.
type Follower struct {
	cfg     Config
	scanner *scanner
	// offsets belongs to Run. It has the files that it has seen.
	offsets map[string]int64
	due     wake.Signal
	// Run closes each channel from asked when it has read everything, and done when it returns.
	asked chan chan struct{}
	done  chan struct{}

	mu    sync.Mutex
	paths []string
}

// New returns nil if the policy asks for no pattern.
func New(cfg Config) (*Follower, error) {
	s, err := newScanner(cfg.Policy)
	if s == nil {
		return nil, err
	}
	return &Follower{
		cfg: cfg, scanner: s, offsets: map[string]int64{}, due: wake.NewSignal(), asked: make(chan chan struct{}), done: make(chan struct{}),
	}, nil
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
func (f *Follower) CatchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for asked, read := f.asked, make(chan struct{}); ; asked = nil {
		select {
		case asked <- read:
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
	user, err := f.cfg.User()
	for {
		var read chan struct{}
		select {
		case <-ctx.Done():
			return
		case read = <-f.asked:
		case <-f.due:
		case <-ticker.C:
		}
		if err != nil { // The name service may come back.
			user, err = f.cfg.User()
		}
		if err == nil {
			if bad := f.readAll(ctx, user); bad != nil {
				f.cfg.Failed(ctx, bad)
				return
			}
		}
		if read != nil {
			close(read)
		}
	}
}

func (f *Follower) readAll(ctx context.Context, user rights.User) *apiv1.BadOutput {
	f.mu.Lock()
	paths := f.paths
	f.mu.Unlock()
	hasSign, now := false, clustertime.Now()
	for _, path := range paths {
		for line := range bytes.FieldsFuncSeq(f.readNewLines(ctx, user, path), func(r rune) bool { return r == '\n' || r == '\r' }) {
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
func (f *Follower) readNewLines(ctx context.Context, user rights.User, path string) []byte {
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
	if errors.Is(err, fs.ErrNotExist) {
		f.offsets[path] = 0
	}
	if err != nil {
		return nil
	}
	data = data[:bytes.LastIndexAny(data, "\n\r")+1]
	f.offsets[path] = from + int64(len(data))
	return data
}
