package watch

import (
	"context"
	"log/slog"
	"slices"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/watch/progress"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Config connects a Watcher to its agent.
type Config struct {
	// These may block or take Agent.mu, so they are never called in an event during which that lock is held.

	// Append puts a report into the journal, where the next Sync finds it; false if the context ended before.
	Append func(context.Context, *logv1.TaskReport) (id uint64, ok bool)
	// Remember puts into an attempt's record what is to outlive the agent.
	Remember func(name string, memory *nodev1.ProgressRecord)
	// Usage samples the tasks of one step of a job, or of all steps. It leaves services out.
	Usage func(job uint32, step *uint32) ([]*nodev1.TaskUsage, bool)
	// ServiceUsage samples the tasks of a job's services.
	ServiceUsage func(job uint32) []*nodev1.TaskUsage
	// Steps returns the running steps that Usage samples.
	Steps func(job uint32, step *uint32) []usage.Step
	// Processes returns the process ids of such steps, from the moment of their start.
	Processes func(job uint32) map[uint32][]int
	// UserOf looks up a job's user.
	UserOf func(*apiv1.JobOwner) (rights.User, error)
	// LacksStorage reports whether an outage keeps this node from an attempt's directories.
	LacksStorage func(context.Context, *nodev1.DesiredAttempt) bool
	// FindPrivate returns the node's directory that an attempt sees as its private /tmp or /dev/shm, and the rest of a
	// path below it. root is empty if the path is in no private directory.
	FindPrivate func(order *nodev1.DesiredAttempt, path string) (root, rest string, err error)

	// These return at once.

	// Sync asks for a Sync.
	Sync func()
	// Spawn starts a goroutine for which the agent waits.
	Spawn func(func())
	// JobPath fills in a filename pattern of a job.
	JobPath func(order *nodev1.DesiredAttempt, pattern string) string
	// WatchGPUWork returns worksigns.Config.HasWorkingGPU for an attempt.
	WatchGPUWork func(*nodev1.DesiredAttempt) func() bool
	// StepDir is the directory of the step in a StepRecord's order.
	StepDir func(order *nodev1.DesiredAttempt) string
	// NoticeFile is the path of an attempt's notice file.
	NoticeFile func(job, attempt uint32) string
	// WatchFabric returns worksigns.Config.ReadFabric for an attempt.
	WatchFabric func() func() map[string]uint64
	Log         *slog.Logger
}

// Watcher watches the attempts of one node. It is safe for concurrent use.
type Watcher struct {
	cfg         Config
	progress    *progress.Watch
	outputs     outputs
	inspections inspections
	gauges      gauges
	trainers    trainerWatches
}

// New returns a Watcher that knows no attempt.
func New(cfg Config) *Watcher {
	w := &Watcher{cfg: cfg}
	w.progress = progress.New(progress.Config{Report: cfg.Append, Remember: cfg.Remember, Heard: w.gauges.noteSign, Log: cfg.Log})
	return w
}

// Run looks for hangs until ctx ends.
func (w *Watcher) Run(ctx context.Context) { w.progress.Run(ctx) }

// Hook returns the Watcher's row in the agent's list.
func (w *Watcher) Hook() hook.Hook {
	return hook.Hook{
		Ordered: func(ctx context.Context, at hook.Attempt) {
			at.Steps = slices.DeleteFunc(slices.Clone(at.Steps), isService)
			w.tendGauge(ctx, at)
			w.inspectHang(ctx, at)
			w.tendProgress(at)
			w.tendTrainers(ctx, at)
			w.followOutput(ctx, at)
		},
		StepPrepared: func(ctx context.Context, step *nodev1.StepRecord) {
			if !isService(step) {
				w.markOutputStart(ctx, step)
			}
		},
		StepEnded: w.noteStepEnd,
		BeforeStepReport: func(ctx context.Context, step hook.Step) {
			if !isService(step.Record) {
				w.readStepOutput(ctx, step)
				w.reportTrainers(ctx, step)
				w.reportTraining(ctx, step)
			}
		},
		Ending: w.forgetProgress,
		BeforeCleanup: func(ctx context.Context, at hook.Attempt) {
			w.finishOutput(ctx, at)
			w.reportLastLosses(ctx, at)
			w.forgetInspections(at)
		},
		Forgotten: w.trainers.forget,
	}
}

// isService reports whether a step is left unwatched: a server's log of requests is neither progress nor a NaN.
func isService(step *nodev1.StepRecord) bool { return workorder.IsService(step.GetOrder()) }

// report sends a report about an order's attempt without waiting for the next regular Sync.
func (w *Watcher) report(ctx context.Context, order *nodev1.DesiredAttempt, report *logv1.TaskReport) {
	report.JobId, report.Fence = order.GetJob().GetId(), order.GetFence()
	w.cfg.Append(ctx, report)
	w.cfg.Sync()
}

func nameOf(order *nodev1.DesiredAttempt) string {
	return hook.Name(order.GetJob().GetId(), order.GetFence())
}

// judgesHangs reports whether this node looks for hangs of an order's attempt.
func judgesHangs(order *nodev1.DesiredAttempt) bool {
	return order.GetNodeIndex() == 0 && order.GetJob().GetSpec().GetRecovery().GetHang() != nil
}

// progressFile is the path of the file whose changes show a job's progress; empty if the job names none.
func (w *Watcher) progressFile(order *nodev1.DesiredAttempt) string {
	pattern := order.GetJob().GetSpec().GetRecovery().GetHang().GetFile()
	if pattern == "" {
		return ""
	}
	return w.cfg.JobPath(order, pattern)
}
