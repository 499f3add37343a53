package node

import (
	"context"

	"github.com/muster-hpc/muster/node/container/provision"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects package provision.

func openContainers(a *Agent) (*provision.Manager, error) {
	return provision.Open(provision.Config{
		Setup: a.cfg.Containers, Node: a.cfg.Spec, Dir: a.cfg.Dir, Commands: a.cfg.Commands,
		ProgressDelay: progressDelay, Log: a.log,
		WatchJob:       a.watchJob,
		VisitLive:      a.visitLiveAttempts,
		Sync:           a.news.Notify,
		AttachHelper:   a.isolation.AttachHelper,
		CheckpointDirs: a.paths.CheckpointDirs,
		LocalDir:       a.checkpoints.LocalDir,
		Hinder:         a.health.Storage.Hinder,
		NewFailure: func(message string, isUsersFault bool) error {
			return &outcome.PrepareError{Message: message, IsUsersFault: isUsersFault}
		},
		ProposePin: func(ctx context.Context, order *nodev1.DesiredAttempt, pin *apiv1.PinnedImage) {
			a.append(ctx, &logv1.TaskReport{
				JobId: order.GetJob().GetId(), Fence: order.GetFence(),
				Event: &logv1.TaskReport_ImageResolved{ImageResolved: pin},
			})
			a.news.Notify()
		},
	})
}

// watchJob returns the job of an attempt as the orders have it now, or nil, and a channel that is closed when the orders change.
func (a *Agent) watchJob(earlier *nodev1.DesiredAttempt) (*apiv1.Job, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.control.desiredChanged == nil {
		a.control.desiredChanged = make(chan struct{})
	}
	return workorder.Find(a.control.desired, workorder.KeyOf(earlier)).GetJob(), a.control.desiredChanged
}

// visitLiveAttempts visits the attempts that may still have processes.
func (a *Agent) visitLiveAttempts(visit func(job uint32, fence *apiv1.Fence)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, at := range a.attempts.open() {
		if at.mayRun() {
			visit(key.Job, at.record.GetFence())
		}
	}
}
