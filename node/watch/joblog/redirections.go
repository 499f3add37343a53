package joblog

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// maxRedirectionPause is less than a training needs to start, so its log is found before it can fail.
const maxRedirectionPause = 4 * time.Second

// Redirection is a file to which a process has sent its standard error.
type Redirection struct {
	Log
	// IsAppended is set if it was opened as by ">>".
	IsAppended bool
}

// Redirections finds where the processes of one step send their errors. It reads no file, so every step can have one.
// The zero value is ready, and it is safe for concurrent use.
type Redirections struct {
	mu    sync.Mutex
	found []Redirection
}

// Watch searches until ctx ends. It leaves out the files in named, which the step's tasks were given.
func (r *Redirections) Watch(
	ctx context.Context, named []string, user func() (rights.User, error), processes func() map[uint32][]int,
) {
	began := time.Now()
	var threads userThreads
	var hasProcesses atomic.Bool
	listProcesses := func() map[uint32][]int {
		all := processes()
		hasProcesses.Store(len(all) > 0)
		return all
	}
	s := search{wantsStderr: func(path string) bool { return !slices.Contains(named, path) && r.hasRoomFor(path) }}
	poll := wake.NewBackoff(firstInterval, maxRedirectionPause)
	for pause := poll.NextBackOff(); wake.Sleep(ctx, pause); {
		if threads.calls == nil {
			owner, err := user()
			if err != nil { // The name service may come back.
				pause = maxRedirectionPause
				continue
			}
			threads = userThreads{owner, make(chan func())}
		}
		for _, n := range s.run(ctx, threads, listProcesses).findings {
			r.add(n, began)
		}
		if hasProcesses.Load() {
			pause = poll.NextBackOff()
		}
	}
}

func (r *Redirections) hasRoomFor(path string) bool {
	found := r.List()
	return len(found) < maxFoundFiles && !slices.ContainsFunc(found, func(f Redirection) bool { return f.Path == path })
}

func (r *Redirections) add(n *finding, began time.Time) {
	if !n.isOnHost || !r.hasRoomFor(n.path) {
		return
	}
	found := Redirection{Log: Log{Path: n.path}, IsAppended: n.keepsContent}
	if mayHaveOlderLines := n.keepsContent && !n.created.After(began); mayHaveOlderLines {
		found.Offset = n.size
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.found = append(r.found, found)
}

// List returns what has been found so far.
func (r *Redirections) List() []Redirection {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clip(r.found)
}
