package jobwatch

import (
	"context"
	"sync"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/joblog"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// outputPatternsLevel is the feature level from which controllers accept what is read from a job's output.
const outputPatternsLevel = 10

// OffsetsSuffix, after the name of an attempt's notice file, names the file that says where its output begins.
const OffsetsSuffix = ".offsets"

// outputs has the follower of each attempt. The zero value is ready for use.
type outputs struct {
	mu       sync.Mutex
	attempts map[string]*output
}

type output struct {
	// follower is nil if nothing is read.
	follower *joblog.Follower
	stop     context.CancelFunc
}

// followOutput has the files read that an attempt's steps write on this node, and its progress file.
func (w *Watcher) followOutput(ctx context.Context, at hook.Attempt) {
	if !at.IsStarted {
		return
	}
	follower := w.followerOf(ctx, at.Order)
	if follower == nil {
		return
	}
	for _, step := range at.Steps {
		addFiles(follower, step)
	}
	follower.Add(w.progressFile(at.Order))
}

// markOutputStart notes where the files of a prepared step end, so that its first line is read.
func (w *Watcher) markOutputStart(ctx context.Context, step *nodev1.StepRecord) {
	if follower := w.followerOf(ctx, step.GetOrder()); follower != nil {
		addFiles(follower, step)
		follower.CatchUp(ctx)
	}
}

func addFiles(follower *joblog.Follower, step *nodev1.StepRecord) {
	for _, files := range step.GetFiles() {
		follower.Add(files.GetStdoutPath())
		follower.Add(files.GetStderrPath())
	}
}

// followerOf starts an attempt's follower if it has none yet. It returns nil if nothing is read on this node.
func (w *Watcher) followerOf(ctx context.Context, order *nodev1.DesiredAttempt) *joblog.Follower {
	if !judgesHangs(order) || order.GetFeatureLevel() < outputPatternsLevel {
		return nil
	}
	w.outputs.mu.Lock()
	defer w.outputs.mu.Unlock()
	if w.outputs.attempts == nil {
		w.outputs.attempts = map[string]*output{}
	}
	name := nameOf(order)
	if w.outputs.attempts[name] == nil {
		ctx, stop := context.WithCancel(ctx)
		w.outputs.attempts[name] = &output{follower: w.startFollower(ctx, name, order), stop: stop}
	}
	return w.outputs.attempts[name].follower
}

func (w *Watcher) startFollower(ctx context.Context, name string, order *nodev1.DesiredAttempt) *joblog.Follower {
	job := order.GetJob()
	follower, err := joblog.New(joblog.Config{
		Policy:     job.GetSpec().GetRecovery(),
		Memory:     w.cfg.NoticeFile(job.GetId(), order.GetFence().GetAttempt()) + OffsetsSuffix,
		User:       func() (rights.User, error) { return w.cfg.UserOf(job.GetOwner()) },
		Progressed: func(step uint64, lossMicros *int64) { w.progress.HearOutput(name, step, lossMicros) },
		Trained: func(step uint64) {
			if order.GetFeatureLevel() >= hook.TrainingStepsLevel {
				w.progress.HearTraining(name, step)
			}
		},
		FiniteLoss: func(loss *apiv1.FiniteLoss) {
			if order.GetFeatureLevel() >= hook.TrainingStepsLevel {
				w.progress.HearFiniteLoss(name, loss)
			}
		},
		Failed: func(ctx context.Context, bad *apiv1.BadOutput) {
			w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_BadOutput{BadOutput: bad}})
		},
	})
	if err != nil {
		w.cfg.Log.Warn("a job's output is not read", "job", job.GetId(), "err", err)
	}
	if follower != nil {
		w.cfg.Spawn(func() { follower.Run(ctx) })
	}
	return follower
}

// readStepOutput reads what a step that has ended has printed, also while no agent ran.
func (w *Watcher) readStepOutput(ctx context.Context, step hook.Step) {
	if step.IsScript() && !step.HasFailed { // Its last line may show a failure.
		if follower := w.followerOf(ctx, step.Attempt.Order); follower != nil {
			follower.ReadToEnd(ctx)
		}
	}
	if step.IsJudged() {
		if follower := w.followerOf(ctx, step.Attempt.Order); follower != nil {
			follower.CatchUp(ctx)
		}
	}
}

// finishOutput reads an ended attempt's output once more, because a program often crashes of what it has just printed.
func (w *Watcher) finishOutput(ctx context.Context, at hook.Attempt) {
	w.outputs.mu.Lock()
	out := w.outputs.attempts[at.Name]
	w.outputs.mu.Unlock()
	if out == nil {
		return
	}
	if out.follower != nil {
		out.follower.ReadToEnd(ctx)
	}
	out.stop()
	w.outputs.mu.Lock()
	defer w.outputs.mu.Unlock()
	delete(w.outputs.attempts, at.Name)
}
