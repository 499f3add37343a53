package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/archive/store"
	"github.com/muster-hpc/muster/ops/host/wake"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// catchUpWait is how long a read waits for the store. A follower is normally behind by one write; one that needs longer is
	// fetching, and the client is better served by another controller.
	catchUpWait = 3 * time.Second
	// backupWait is longer, because nobody else takes over a failed backup.
	backupWait = 30 * time.Second
	// retryPause follows a failure.
	retryPause = time.Second
	// repeatWarningAfter keeps a lasting failure from filling the log.
	repeatWarningAfter = time.Minute
)

// Replica is the part of a Raft member that a keeper needs.
type Replica interface {
	ID() string
	View() *fsm.View
	Changed() <-chan struct{}
	Leader() replica.Leader
	Servers() []replica.Server
}

// Cluster is how a keeper reaches the log and the other controllers' keepers.
type Cluster interface {
	// ProposeAsLeader has a command of this controller applied. It fails on a follower.
	ProposeAsLeader(context.Context, *logv1.Command) (*logv1.Result, error)
	// ArchiveStatus calls Status on a member.
	ArchiveStatus(ctx context.Context, member string, awaitBatch int64) (completeThrough int64, err error)
	// FetchArchive calls Export on a member.
	FetchArchive(ctx context.Context, member string, afterBatch int64) (io.ReadCloser, error)
}

// Keeper owns one controller's store.
type Keeper struct {
	dataDir string
	replica Replica
	log     *slog.Logger
	// cluster is set by Run.
	cluster Cluster

	mu sync.Mutex
	// store is nil while none is open. Only the goroutine of follow changes it.
	store *store.Store
	// problem is why the last step of follow failed.
	problem error
	// progressed is closed and replaced after each step of follow.
	progressed chan struct{}
}

// New returns the keeper of the store in a controller's data directory. No file is made before the cluster's first batch.
func New(dataDir string, member Replica, log *slog.Logger) *Keeper {
	return &Keeper{dataDir: dataDir, replica: member, log: log, progressed: make(chan struct{})}
}

// Run keeps the store up to date, and moves records there while this controller leads. It returns when ctx ends.
func (k *Keeper) Run(ctx context.Context, cluster Cluster) {
	k.mu.Lock()
	k.cluster = cluster
	k.mu.Unlock()
	var group sync.WaitGroup
	group.Go(func() { wake.Supervise(ctx, "history store", k.follow) })
	group.Go(func() { wake.Supervise(ctx, "archiving", k.lead) })
	group.Wait()
	k.closeStore()
}

// Store returns the store once it holds everything that has left a view; nil if nothing has. The store may hold more: jobs that the
// view has too, and jobs that were submitted after it.
func (k *Keeper) Store(ctx context.Context, view *fsm.View) (*store.Store, error) {
	return k.completeStore(ctx, view, catchUpWait)
}

func (k *Keeper) completeStore(ctx context.Context, view *fsm.View, patience time.Duration) (*store.Store, error) {
	released := view.Archive().GetReleasedBatch()
	if released == 0 {
		return nil, nil
	}
	st, problem := k.await(ctx, view, released, patience)
	if st != nil && st.Mark().CompleteThrough >= released {
		return st, nil
	}
	if problem == nil {
		problem = errors.New("it is being brought up to date")
	}
	return nil, fmt.Errorf("the history is incomplete: %w", problem)
}

// Status returns the batch through which the store is complete, after a short wait for it to hold a given one.
func (k *Keeper) Status(ctx context.Context, view *fsm.View, awaitBatch int64) int64 {
	st, _ := k.await(ctx, view, awaitBatch, catchUpWait)
	if st == nil {
		return 0
	}
	return st.Mark().CompleteThrough
}

// Export writes what later batches than a given one have carried.
func (k *Keeper) Export(ctx context.Context, view *fsm.View, afterBatch int64, w io.Writer) error {
	st, _ := k.await(ctx, view, 0, 0)
	if st == nil {
		return errors.New("no history store is open")
	}
	return st.Export(ctx, afterBatch, w)
}

// WriteHistory exports everything for the backup of a view. It ends early only if w fails.
func (k *Keeper) WriteHistory(w io.Writer, view *fsm.View) error {
	ctx := context.Background()
	st, err := k.completeStore(ctx, view, backupWait)
	if err != nil || st == nil {
		return err
	}
	return st.Export(ctx, 0, w)
}

// await returns the store when it holds a batch or the time is up, and the reason why it may not. The store is nil unless its mark
// is valid for the view.
func (k *Keeper) await(ctx context.Context, view *fsm.View, batch int64, patience time.Duration) (*store.Store, error) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		k.mu.Lock()
		st, problem, progressed := k.store, k.problem, k.progressed
		k.mu.Unlock()
		if st != nil && !isValidFor(st.Mark(), view) {
			st = nil
		}
		if batch == 0 || (st != nil && st.Mark().CompleteThrough >= batch) {
			return st, nil
		}
		select {
		case <-progressed:
		case <-timer.C:
			return st, problem
		case <-ctx.Done():
			return st, problem
		}
	}
}

func isValidFor(mark store.Mark, view *fsm.View) bool {
	return mark.ClusterID == view.ClusterID() && mark.Restore >= records.LastRestore(view).GetIncarnation()
}

func (k *Keeper) setStore(st *store.Store) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.store = st
}

func (k *Keeper) closeStore() {
	st := k.store
	if st == nil {
		return
	}
	k.setStore(nil)
	if err := st.Close(); err != nil {
		k.log.Warn("could not close the history store", "error", err)
	}
}

func (k *Keeper) announceProgress(problem error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.problem = problem
	close(k.progressed)
	k.progressed = make(chan struct{})
}

// warner logs a loop's failures, at most one in repeatWarningAfter.
type warner struct {
	log  *slog.Logger
	last time.Time
}

func (w *warner) warn(ctx context.Context, message string, err error) {
	if ctx.Err() == nil && time.Since(w.last) >= repeatWarningAfter {
		w.last = time.Now()
		w.log.Warn(message, "error", err)
	}
}
