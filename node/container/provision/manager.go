package provision

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/image/imagecache"
	"github.com/muster-hpc/muster/node/image/imageholds"
	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/internal/binding"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Setup says how a node runs containers.
type Setup struct {
	// Program is the absolute path of muster-container, and Runtime that of crun or runc.
	Program, Runtime string
	// CacheDir is the absolute path of a directory that belongs to the image cache alone.
	CacheDir string
	// CacheBytes bounds the cache, for all users together; 0 means the default.
	CacheBytes int64
	// FetchTimeout bounds the time in which a step gets its images. It is added to the prepare timeout.
	FetchTimeout time.Duration
	// Registries says how registries are reached.
	Registries imagespec.Registries
	// CDIDirs are the directories of CDI specifications; empty means the usual ones.
	CDIDirs []string
	// EndWithJob gives each job its own named containers, and removes them when the job leaves the node.
	EndWithJob bool
}

// Config connects a Manager to its agent.
type Config struct {
	// Setup is nil if the node runs no containers.
	Setup *Setup
	Node  *apiv1.NodeSpec
	// Dir is the agent's directory, and Commands that of the commands for jobs.
	Dir, Commands string
	// ProgressDelay is how long a fetch runs before its progress is shown.
	ProgressDelay time.Duration
	Log           *slog.Logger

	// WatchJob returns an attempt's job as it is ordered now, or nil, and a channel that is closed when the orders change.
	WatchJob func(*nodev1.DesiredAttempt) (*apiv1.Job, <-chan struct{})
	// VisitLive visits the attempts that may still have processes.
	VisitLive func(visit func(job uint32, fence *apiv1.Fence))
	// ProposePin reports the digest that the node has found for an image. It gives up only when the context ends.
	ProposePin func(context.Context, *nodev1.DesiredAttempt, *apiv1.PinnedImage)
	// Sync asks for a Sync.
	Sync func()
	// AttachHelper moves a process into an attempt's cgroup.
	AttachHelper func(order *nodev1.DesiredAttempt, pid int) error
	// CheckpointDirs and LocalDir return the directories that a job's containers may write to.
	CheckpointDirs func(*nodev1.DesiredAttempt) []string
	LocalDir       func(*nodev1.DesiredAttempt) string
	// Hinder steers waiting jobs away from the node, and returns the outage to report.
	Hinder func(storage.Hindrance, string) *storage.Fault
	// NewFailure returns an error that fails a step's preparation with exactly this message.
	NewFailure func(message string, isUsersFault bool) error
}

// Step is a step that is being prepared.
type Step struct {
	// Order has only this step.
	Order *nodev1.DesiredAttempt
	// IsJobsProgram is set for the batch script, or the program of a job without one.
	IsJobsProgram bool
	// User, Home and Environment are those of the job's owner.
	User        rights.User
	Home        string
	Environment []string
	// Layout gets warnings for the tasks, and Progress the state of the fetches.
	Layout   *binding.Layout
	Progress *Progress
}

// Manager has the images and named containers of a node. It is safe for concurrent use.
type Manager struct {
	cfg Config
	// images and imageHolds are nil if the node runs no containers.
	images     *imagecache.Cache
	imageHolds *imageholds.Holds
	// attachingHelper is held while a fetch gets its cgroup.
	attachingHelper sync.Mutex
	// attemptReaped wakes the removal of the named containers that end with their job.
	attemptReaped wake.Signal
}

// Open opens the image cache, if the node runs containers.
func Open(cfg Config) (*Manager, error) {
	m := &Manager{cfg: cfg, attemptReaped: wake.NewSignal()}
	if cfg.Setup == nil {
		return m, nil
	}
	var err error
	m.imageHolds, err = imageholds.Load(filepath.Join(cfg.Dir, "image-holds"))
	if err != nil {
		cfg.Log.Warn("the images of jobs that wait may be evicted from the cache", "err", err)
	}
	m.images, err = imagecache.Open(imagecache.Options{
		Dir: cfg.Setup.CacheDir, Program: cfg.Setup.Program, Pinned: m.heldImages, Log: cfg.Log,
	})
	return m, err
}

// Hook returns the Manager's row in the agent's list.
func (m *Manager) Hook() hook.Hook {
	return hook.Hook{Forgotten: func(hook.Attempt) { m.attemptReaped.Notify() }}
}

// ImageJobs returns the jobs whose images are kept in the cache.
func (m *Manager) ImageJobs() []uint32 {
	if m.imageHolds == nil {
		return nil
	}
	return m.imageHolds.Jobs()
}

// ReleaseImages lets the cache evict the images of jobs that have ended.
func (m *Manager) ReleaseImages(jobs []uint32) {
	if m.imageHolds != nil {
		m.imageHolds.Release(jobs)
	}
}

func (m *Manager) userError(err error) error { return m.cfg.NewFailure(err.Error(), true) }
