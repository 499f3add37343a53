package watch

import (
	"context"
	"sync"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/watch/trainers"
	"github.com/muster-hpc/muster/ops/host/exits"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// trainerWatches has the watch of each attempt that the leader judges. The zero value is ready for use.
type trainerWatches struct {
	mu       sync.Mutex
	attempts map[string]runningWatch
}

type runningWatch struct {
	*trainers.Watch
	stop context.CancelFunc
}

// find returns nil if an attempt has no watch.
func (t *trainerWatches) find(name string) *trainers.Watch {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.attempts[name].Watch
}

func (t *trainerWatches) forget(at hook.Attempt) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if running, ok := t.attempts[at.Name]; ok {
		running.stop()
		delete(t.attempts, at.Name)
	}
}

// watchTrainers starts an attempt's watch if it has none yet. It returns nil if the attempt is not judged.
func (w *Watcher) watchTrainers(ctx context.Context, order *nodev1.DesiredAttempt) *trainers.Watch {
	if !policy.IsJudged(order.GetJob().GetSpec()) {
		return nil
	}
	name := nameOf(order)
	w.trainers.mu.Lock()
	defer w.trainers.mu.Unlock()
	if running, ok := w.trainers.attempts[name]; ok {
		return running.Watch
	}
	watch := trainers.New(trainers.Config{
		Nodes:      max(1, environ.CountNodes(order.GetNodeList())),
		RunsScript: order.GetNodeIndex() == 0,
		Processes:  func() map[uint32][]int { return w.cfg.Processes(order.GetJob().GetId()) },
		ReadOutput: func(ctx context.Context) {
			if follower := w.findFollower(name); follower != nil {
				follower.Read(ctx)
			}
		},
		Report: func(ctx context.Context, p *apiv1.TrainingProcess) {
			w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_TrainingProcess{TrainingProcess: p}})
		},
	})
	ctx, stop := context.WithCancel(ctx)
	w.cfg.Spawn(func() {
		if exits.Source() == "" && order.GetNodeIndex() == 0 {
			w.report(ctx, order, &logv1.TaskReport{Event: &logv1.TaskReport_HidesExits{HidesExits: true}})
		}
		watch.Run(ctx)
	})
	if w.trainers.attempts == nil {
		w.trainers.attempts = map[string]runningWatch{}
	}
	w.trainers.attempts[name] = runningWatch{watch, stop}
	return watch
}

// tendTrainers has the processes of an attempt's running steps sampled.
func (w *Watcher) tendTrainers(ctx context.Context, at hook.Attempt) {
	if !at.IsStarted {
		return
	}
	if watch := w.watchTrainers(ctx, at.Order); watch != nil {
		var steps []uint32
		for _, record := range at.Running {
			steps = append(steps, record.GetOrder().GetSteps()[0].GetStep().GetId())
		}
		watch.NoteRunning(steps)
	}
}

// reportTrainers puts the processes of a step that has ended into the journal, ahead of the step's end.
func (w *Watcher) reportTrainers(ctx context.Context, step hook.Step) {
	if watch := w.trainers.find(step.Attempt.Name); watch != nil {
		watch.EndStep(ctx, step.ID)
	}
}

// NoteSave puts the process that has written a save into the journal. It is called before the save is reported.
func (w *Watcher) NoteSave(ctx context.Context, report *logv1.TaskReport) {
	watch, seen := w.trainers.find(hook.Name(report.JobId, report.Fence)), report.GetCheckpointSeen()
	if save := seen.GetCheckpoint(); watch != nil && save.GetModifyTime() != nil && !save.Pruned {
		watch.NoteSave(save)
		watch.Report(ctx)
	}
}
