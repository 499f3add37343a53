package ledger

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/checkpoint/layout"
	"github.com/muster-hpc/muster/checkpoint/store"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/proto/policy"
	"github.com/muster-hpc/muster/proto/resumecheck"
)

const (
	// defaultInterval is the pause between looks where neither job nor cluster say one.
	defaultInterval = 30 * time.Second
	// A scan is given up when the file system has not answered for lookPatience while the job runs, or for checkPatience before a restart.
	lookPatience, checkPatience = 2 * time.Minute, 20 * time.Second
	// lastTimeout bounds the final scan of an attempt, for which its cleanup waits. The scan before the restart makes up for it.
	lastTimeout = 20 * time.Second
	// settleTimeout is how long a restarting attempt waits for the controllers to offer what was just found. It outlasts an election.
	settleTimeout = 5 * time.Second
	// quietAfter is how long a partial checkpoint must not have changed until it is told: nobody goes on writing it.
	quietAfter = 10 * time.Minute
	// maxTold bounds what one scan reports to half a ledger.
	maxTold = 64
)

// Files looks at the files of a job as its user, as package checkpoint/store does. Every call comes back when its context ends, whatever a file
// system does.
type Files interface {
	// Scan returns all checkpoints below the directories, judged.
	Scan(ctx context.Context, r store.Request) ([]checkpoint.Found, error)
	// Verify finds the first of the entries that is as it was entered.
	Verify(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) (*store.Check, error)
	// Remove removes the files of entries that are still as they were entered.
	Remove(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) error
}

// Disk is the Files of the machine. The program must call store.Main first in main.
type Disk struct{}

// Scan is store.Scan.
func (Disk) Scan(ctx context.Context, r store.Request) ([]checkpoint.Found, error) {
	return store.Scan(ctx, r)
}

// Verify is store.Verify.
func (Disk) Verify(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) (*store.Check, error) {
	return store.Verify(ctx, r, entries)
}

// Remove is store.Remove.
func (Disk) Remove(ctx context.Context, r store.Request, entries []*apiv1.Checkpoint) error {
	return store.Remove(ctx, r, entries)
}

// Attempt is an attempt on its first node as the controllers want it.
type Attempt struct {
	// Name tells it from all others: job, attempt, placement and incarnation.
	Name string
	// Order is what the controllers want of it.
	Order *nodev1.DesiredAttempt
	// Directories are those that the job declared, with their patterns filled in.
	Directories []string
	// Processes lists its processes on this node, by step.
	Processes func() map[uint32][]int
	// User finds out whose rights count, which may take long.
	User func() (rights.User, error)
	// Storage returns an error if a directory cannot be reached on this node; nil means that all can.
	Storage func(ctx context.Context, dir string, need storage.Need) error
	// Interval is the cluster's pause between looks; 0 means the default.
	Interval time.Duration
	// Started: tasks of it may have been executed.
	Started bool
}

func (a Attempt) job() uint32 { return a.Order.GetJob().GetId() }

func (a Attempt) options() *apiv1.CheckpointOptions {
	return a.Order.GetJob().GetSpec().GetCheckpoint()
}

// request says where to look, as whom, and from when on checkpoints are the job's.
func (a Attempt) request() (store.Request, error) {
	who, err := a.User()
	r := store.Request{Directories: a.Directories, UID: who.UID, GID: who.GID, Groups: who.Groups, Format: a.options().GetFormat()}
	r.Layout, r.LikelyRanks = a.options().GetLayout(), a.likelyRanks()
	r.KeepsTimes = policy.Observes(a.spec()) && !a.declared() // Without its policy, nothing would touch this job's directories.
	if submitted := a.Order.GetJob().GetStatus().GetSubmitTime(); submitted != nil && !a.options().GetAcceptOlder() {
		r.Since = submitted.AsTime()
	}
	return r, err
}

// likelyRanks is the number of training processes that the allocation suggests: one for each GPU or task. It is 0 for one
// task per node without GPUs, which may be a launcher that starts any number.
func (a Attempt) likelyRanks() int {
	nodes, tasks := a.countTrainers()
	gpus := nodes * notation.Mask(a.Order.GetGpuMask()).Count()
	if gpus == 0 && tasks <= nodes {
		return 0
	}
	return max(gpus, tasks)
}

// countTrainers returns the nodes and tasks that may train. Both are 0 if this node says nothing about those.
func (a Attempt) countTrainers() (nodes, tasks int) {
	list, count := a.Order.GetNodeList(), a.Order.GetNumTasks()
	if components := a.Order.GetComponents(); jobroles.HasService(a.spec()) && len(components) > 0 {
		if a.spec().Roles[0].Service {
			return 0, 0
		}
		list, count = components[0].GetNodeList(), components[0].GetNumTasks()
	}
	nodes, err := notation.Count(list)
	if err != nil {
		return 0, 0
	}
	return nodes, int(count)
}

// declared reports whether the job writes checkpoints where somebody may look.
func (a Attempt) declared() bool { return len(a.Directories) > 0 }

// interval is the pause between looks.
func (a Attempt) interval() time.Duration {
	switch s := a.options().GetScanIntervalS(); {
	case s > 0:
		return time.Duration(s) * time.Second
	case a.Interval > 0:
		return a.Interval
	}
	return defaultInterval
}

// Config says with whom a Keeper works.
type Config struct {
	// Dir is a directory of this package's own; made when something is written there.
	Dir string
	// Files looks.
	Files Files
	// Report puts a report into the journal; false if the context ended before.
	Report func(ctx context.Context, report *logv1.TaskReport) (id uint64, ok bool)
	// Unsent are the reports in the journal that the controllers have not acknowledged.
	Unsent func() []*logv1.TaskReport
	// Changed is called when Checked has something new, or a report is urgent. It must not block.
	Changed func()
	// Fault is called at named points, for tests that kill the agent there; may be nil.
	Fault func(point string)
	// Log says what happens.
	Log *slog.Logger
}

// Keeper looks after the checkpoints of a node's attempts. Its methods are safe for concurrent use.
type Keeper struct {
	cfg Config
	wg  sync.WaitGroup
	// files: one writes at a time, because all use the same temporary name.
	files sync.Mutex

	mu    sync.Mutex
	books map[string]*book
	// forgotten is the book of the attempt that ended last. See inheritMemory.
	forgotten *book
}

// New returns a Keeper that knows of nothing.
func New(cfg Config) *Keeper {
	if cfg.Fault == nil {
		cfg.Fault = func(string) {}
	}
	return &Keeper{cfg: cfg, books: map[string]*book{}}
}

// Wait waits for everything that Tend began; their contexts must have ended.
func (k *Keeper) Wait() { k.wg.Wait() }

// Tend takes in what the controllers want of an attempt that prepares or runs, and looks after it until its Last or until the context
// ends. It does not block, and is called again whenever something may have changed.
func (k *Keeper) Tend(ctx context.Context, a Attempt) {
	if !a.isScanned() && len(a.Order.GetResumeCandidates()) == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	b := k.open(a)
	b.now = a
	if b.over {
		return
	}
	if b.stop == nil {
		ctx, b.stop = context.WithCancel(ctx)
		b.gone = make(chan struct{})
		k.wg.Go(func() {
			defer close(b.gone)
			b.tend(ctx)
		})
	}
	b.news.Notify()
}

// open returns the book of an attempt, and makes it if need be. k.mu is held.
func (k *Keeper) open(a Attempt) *book {
	if b := k.books[a.Name]; b != nil {
		return b
	}
	b := &book{k: k, now: a, news: wake.NewSignal(), before: map[string]sight{}, memory: new(store.Memory), recorded: map[string]layout.Recorded{}, toldFindings: map[findingKey]bool{}}
	b.scans = make(chan scanRequest)
	b.known = k.load(a)
	b.inheritMemory(k.forgotten)
	k.books[a.Name] = b
	return b
}

// Checked says what was found of the checkpoints to resume from, nil if there was nothing to look at. ready is false as long as
// that is not known: the attempt must not be called prepared before. failed is why nobody knows, a sentence: then the node can't prepare it.
// The check is pending until it has been repeated after the cleanup of all earlier attempts.
func (k *Keeper) Checked(a Attempt) (check *logv1.ResumeCheck, ready bool, failed error) {
	if !a.looksBefore() && len(a.Order.GetResumeCandidates()) == 0 {
		return nil, true, nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	b := k.books[a.Name]
	if b == nil {
		return nil, false, nil
	}
	if !a.Order.GetAlone() || b.asked != signature(a.Order) {
		return resumecheck.Pending(), b.checked, b.failed // What was found may not be true any more when the attempt starts.
	}
	return b.check, b.checked, b.failed
}

// IsChecking reports whether the checkpoints of a preparing attempt are being looked at. That ends by itself if the file
// system stops answering.
func (k *Keeper) IsChecking(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	b := k.books[name]
	return b != nil && b.isChecking.Load()
}

// Last makes the last look at the checkpoints of an attempt of which no process is left. It returns when everything is in the journal, or
// when the time for it is over; false if ctx ended.
func (k *Keeper) Last(ctx context.Context, a Attempt) bool {
	if !a.isScanned() {
		return ctx.Err() == nil
	}
	k.mu.Lock()
	b := k.open(a)
	b.over = true
	stop, gone := b.stop, b.gone
	k.mu.Unlock()
	if stop != nil { // a look under way would take as long as it likes, and its answer be old
		stop()
		<-gone
	}
	if !a.Started {
		return ctx.Err() == nil
	}
	limited, cancel := context.WithTimeout(ctx, lastTimeout)
	defer cancel()
	if a.isSearched() { // The job may not need a file system that has stopped answering. A slow one must still show its NaN.
		limited, cancel = store.WithPatience(limited, foundTimeout)
		defer cancel()
	}
	if err := b.look(ctx, limited, a, true); err != nil && ctx.Err() == nil {
		k.cfg.Log.Warn("the final scan of a job's checkpoints failed: its latest save may be missing from its ledger", "job", a.job(), "err", err)
	}
	b.discardSpentCopies(limited, a, true)
	return ctx.Err() == nil
}

// Retell has every checkpoint of the running attempts reported again at the next scan, because the controllers have lost reports.
func (k *Keeper) Retell() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, b := range k.books {
		b.retell.Store(true)
	}
}

// Forget drops what is remembered of an attempt, once it is reported as reaped.
func (k *Keeper) Forget(name string) {
	k.mu.Lock()
	if b := k.books[name]; b != nil {
		k.forgotten = b
	}
	delete(k.books, name)
	k.mu.Unlock()
	k.remove(name)
}

// report puts a line about a checkpoint into the journal.
func (k *Keeper) report(ctx context.Context, a Attempt, c *apiv1.Checkpoint) error {
	_, ok := k.cfg.Report(ctx, &logv1.TaskReport{JobId: a.job(), Fence: a.Order.GetFence(),
		Event: &logv1.TaskReport_CheckpointSeen{CheckpointSeen: &logv1.CheckpointSeen{Checkpoint: c}}})
	if !ok {
		return fmt.Errorf("report a checkpoint: %w", ctx.Err())
	}
	return nil
}
