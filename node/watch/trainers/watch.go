package trainers

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/exits"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// The pause between samples grows from the first to the longest, and begins anew at each exit, which the start of the
	// next training may follow.
	firstPause, longestPause = 50 * time.Millisecond, time.Second
	// costFactor keeps the samples of a job with many processes at 2 % of a core, unless that takes a pause of more than slowPause.
	costFactor, slowPause = 50, 250 * time.Millisecond
	// statusTimeout is how long a status is waited for after an exit. A parent may take its time.
	statusTimeout = 200 * time.Millisecond
	// startLag is how long after an attempt's first process its Watch may begin on a busy node.
	startLag = 3 * time.Second
	// maxRunning bounds the processes that are followed; the oldest are. maxExited bounds those that are remembered.
	maxRunning, maxExited = 256, 256
)

// Config connects a Watch to its attempt.
type Config struct {
	// Nodes is the number of the attempt's nodes; at least 1.
	Nodes uint64
	// RunsScript is set on the attempt's first node, which alone reports stray crashes. Those of a wide step would be thousands.
	RunsScript bool
	// Processes returns the process ids of each running step on this node. It may block.
	Processes func() map[uint32][]int
	// ReadOutput has the output read, and with that NoteSteps called. It may block for a while.
	ReadOutput func(context.Context)
	// Report tells the controllers of a process.
	Report func(context.Context, *apiv1.TrainingProcess)
}

// Watch follows the processes of one attempt. It is safe for concurrent use.
type Watch struct {
	cfg   Config
	began time.Time
	// news has the next samples taken soon.
	news chan struct{}
	// sampling is full while a sample is taken, which blocks if a process hangs in exec. reporting keeps reports in their order.
	sampling  chan struct{}
	reporting sync.Mutex
	waiters   sync.WaitGroup

	mu sync.Mutex
	// all is in the order of discovery, and running has those of them that the last sample has shown.
	all       []*process
	running   map[int]*process
	sampledAt time.Time
	steps     []uint32
	// callers have sent heartbeats since the last call of NoteSteps.
	callers []*process
	// open has the latest trail of each log and directory.
	trails   []*trail
	open     map[string]*trail
	lastID   uint64
	strays   uint64
	isClosed bool
}

// New returns a Watch that has seen no process.
func New(cfg Config) *Watch {
	return &Watch{
		cfg: cfg, began: clustertime.Now(), news: make(chan struct{}, 1), sampling: make(chan struct{}, 1),
		running: map[int]*process{}, open: map[string]*trail{}, sampledAt: clustertime.Now(),
	}
}

// Run samples and reports until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	defer w.close()
	sampled := make(chan struct{}, 1)
	defer close(sampled)
	w.waiters.Go(func() { // Both calls may block, and no process must go unseen meanwhile.
		for range sampled {
			if w.hasUnreadEnd() {
				w.cfg.ReadOutput(ctx)
			}
			w.Report(ctx)
		}
	})
	for pause := firstPause; ctx.Err() == nil; pause = min(pause+pause/3, longestPause) {
		began := time.Now()
		w.Sample()
		least := max(firstPause, min(costFactor*time.Since(began), slowPause))
		notify(sampled)
		wake.Sleep(ctx, least)
		select {
		case <-w.news:
			pause = firstPause
		case <-time.After(pause - least):
		case <-ctx.Done():
		}
	}
}

// NoteRunning takes in the job steps that run. It does not block.
func (w *Watch) NoteRunning(steps []uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(steps, w.steps) {
		w.steps = steps
		notify(w.news)
	}
}

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Sample reads the processes. It leaves behind a sample that takes longer than longestPause.
func (w *Watch) Sample() {
	patience := time.After(longestPause)
	select {
	case w.sampling <- struct{}{}:
	case <-patience:
		return
	}
	done := make(chan struct{})
	go func() {
		defer func() { <-w.sampling; close(done) }()
		w.record(w.readAll())
	}()
	select {
	case <-done:
	case <-patience:
	}
}

func (w *Watch) readAll() map[int]reading {
	stepOf, before := map[int]uint32{}, map[int]reading{}
	for step, pids := range w.cfg.Processes() {
		for _, pid := range pids {
			stepOf[pid] = step
		}
	}
	w.mu.Lock()
	for pid, p := range w.running { // One may have left its cgroup's list, and still be exiting.
		stepOf[pid], before[pid] = p.step, p.reading
	}
	w.mu.Unlock()
	readings, room := map[int]reading{}, maxRunning-len(before)
	for _, pid := range slices.Sorted(maps.Keys(stepOf)) {
		if _, isKnown := before[pid]; !isKnown {
			if room--; room < 0 {
				continue
			}
		}
		if r, isAlive := read(pid, before[pid]); isAlive {
			r.step = stepOf[pid]
			readings[pid] = r
		}
	}
	return readings
}

// record takes in a sample.
func (w *Watch) record(readings map[int]reading) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isClosed {
		return
	}
	now := clustertime.Now()
	var gone, born []*process
	for pid, p := range w.running {
		if r, isThere := readings[pid]; !isThere || r.StartTicks != p.StartTicks {
			gone = append(gone, p)
			delete(w.running, pid)
			delete(readings, pid)
		}
	}
	for pid, r := range readings {
		since := w.sampledAt
		if w.running[pid] == nil {
			p := w.follow(r, now)
			w.running[pid], born, since = p, append(born, p), p.start
		}
		w.running[pid].update(r, since, now)
	}
	for _, p := range born {
		p.parent = w.running[p.Parent]
	}
	for _, p := range gone {
		p.noteEnd(now)
		// An exit is noticed late on a busy node. Two processes that were never seen together must not seem to overlap.
		for _, next := range born {
			p.noteEnd(slices.MaxFunc([]time.Time{next.start, w.sampledAt}, time.Time.Compare))
		}
	}
	w.all, w.sampledAt = append(w.all, born...), now
	w.forgetOldest()
}

// noteEnd takes in that the process was gone at some time.
func (p *process) noteEnd(at time.Time) {
	if !p.hasExited() || at.Before(p.end) {
		p.end = at
	}
}

// follow returns a new process. w.mu is held.
func (w *Watch) follow(r reading, now time.Time) *process {
	handle := exits.Follow(r.PID)
	p := &process{handle: handle, start: startTime(r.Stat, now)}
	w.waiters.Go(func() {
		if handle.Await() {
			w.mu.Lock()
			p.noteEnd(clustertime.Now())
			w.mu.Unlock()
			notify(w.news)
		}
	})
	return p
}

// forgetOldest drops the processes that have exited first. Those of a trail live on in it. w.mu is held.
func (w *Watch) forgetOldest() {
	surplus := len(w.all) - len(w.running) - maxExited
	w.all = slices.DeleteFunc(w.all, func(p *process) bool {
		if !p.hasExited() {
			return false
		}
		p.readStatus()
		if surplus--; surplus >= 0 {
			p.release()
		}
		return surplus >= 0
	})
}

// hasUnreadEnd reports whether a process may have printed steps just before its exit, which the next one's would follow.
func (w *Watch) hasUnreadEnd() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	isUnread := false
	for _, p := range w.all {
		if p.hasExited() && !p.isEndRead {
			p.isEndRead, isUnread = true, isUnread || len(p.writes) > 0
		}
	}
	return isUnread
}

// EndStep reports the processes of a step that has ended. Its output must have been read.
func (w *Watch) EndStep(ctx context.Context, step uint32) {
	w.Sample()
	for deadline := time.Now().Add(statusTimeout); !w.closeStep(step) && time.Now().Before(deadline); {
		wake.Sleep(ctx, tick)
	}
	w.Report(ctx)
}

// closeStep reports whether all statuses of a step's processes are final.
func (w *Watch) closeStep(step uint32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, t := range w.trails {
		t.isOver = t.isOver || t.step == step
	}
	return !slices.ContainsFunc(w.all, func(p *process) bool { return p.step == step && p.hasExited() && !p.readStatus() })
}

// Report tells what has changed.
func (w *Watch) Report(ctx context.Context) {
	w.reporting.Lock()
	defer w.reporting.Unlock()
	var changed []*apiv1.TrainingProcess
	w.mu.Lock()
	w.noteTurns()
	for _, t := range w.trails {
		if record := t.describe(w.began.Add(-startLag)); record != nil && !proto.Equal(record, t.reported) {
			t.reported, changed = record, append(changed, record)
		}
	}
	if w.cfg.RunsScript {
		changed = append(changed, w.takeStrays()...)
	}
	w.mu.Unlock()
	for _, record := range changed {
		w.cfg.Report(ctx, record)
	}
}

func (w *Watch) close() {
	w.mu.Lock()
	w.isClosed = true
	for _, p := range w.all {
		p.release()
	}
	w.mu.Unlock()
	w.waiters.Wait()
}
