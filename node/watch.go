package node

import (
	"context"
	"errors"
	"strings"

	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/watch/jobwatch"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects package jobwatch.

func newWatcher(a *Agent) *jobwatch.Watcher {
	return jobwatch.New(jobwatch.Config{
		Append:         a.append,
		Remember:       a.rememberProgress,
		Usage:          a.Usage,
		Steps:          a.runningSteps,
		UserOf:         a.userOf,
		LacksStorage:   a.lacksStorage,
		WatchGPUMemory: a.watchGPUMemory,
		WatchFabric:    func() func() map[string]uint64 { return a.health.links.WatchTraffic().Read },
		Sync:           a.news.Notify,
		Spawn:          a.wg.Go,
		JobPath:        a.paths.jobPath,
		NoticeFile:     a.records.noticeFile,
		Log:            a.log,
		StepDir:        a.records.stepDir,
		FindPrivate: func(order *nodev1.DesiredAttempt, path string) (root, rest string, err error) {
			dir, isPrivate := a.paths.inPrivate(path)
			if !isPrivate {
				return "", "", nil
			}
			dirs, err := a.cfg.Private.Make(order.GetJob().GetId(), order.GetFence().GetAttempt())
			if err != nil {
				return "", "", err
			}
			return map[string]string{"/tmp": dirs.Tmp, "/dev/shm": dirs.Shm}[dir], strings.TrimPrefix(path, dir), nil
		},
	})
}

// lacksStorage is jobwatch.Config.LacksStorage.
func (a *Agent) lacksStorage(ctx context.Context, order *nodev1.DesiredAttempt) bool {
	request, err := a.storageRequest(order)
	if err == nil {
		err = a.health.storage.NewSurvey(request).CheckAll(ctx, a.paths.jobDirs(order)...)
	}
	return faultToReport(order, err) != nil
}

// rememberProgress puts into an attempt's record what is to outlive the agent.
func (a *Agent) rememberProgress(name string, memory *nodev1.ProgressRecord) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts {
		if attemptFile(at.record) == name {
			at.record.Progress = memory
			a.records.saveAttempt(at)
		}
	}
}

// Errors of Heartbeat.
var (
	// ErrNoAttempt means that the attempt does not run here.
	ErrNoAttempt = errors.New("the attempt does not run on this node")
	// ErrNotOwner means that the job belongs to another user.
	ErrNotOwner = errors.New("the job belongs to another user")
)

// Heartbeat takes in that a job makes progress, from one of its user's processes. It returns the notice that the job was given; nil if
// none. ErrNoAttempt, ErrNotOwner.
func (a *Agent) Heartbeat(uid uint32, req *nodev1.HeartbeatRequest) (*apiv1.Notice, error) {
	if req.GetNoControllerAnswered() {
		return nil, a.reportNoController(uid, req.GetJobId(), req.GetAttempt())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, order := range a.control.desired {
		if order.GetJob().GetId() != req.GetJobId() || order.GetFence().GetAttempt() != req.GetAttempt() {
			continue
		}
		at := a.attempts[keyOf(req.GetJobId(), order.GetFence())]
		if !at.isLive() || at.record.GetStartBootNs() == 0 {
			continue
		}
		if order.GetJob().GetOwner().GetUid() != uid {
			return nil, ErrNotOwner
		}
		a.watcher.Heartbeat(at.describe(order, a.control.settings), req)
		at.meter.NoteBusy(a.boot(), req.GetRank(), req.GetBusyUs())
		n, _ := notice.InForce(order, clustertime.Now())
		return n, nil
	}
	if a.control.holds == nil {
		return nil, a.checkEarlyHeartbeat(uid, req)
	}
	return nil, ErrNoAttempt
}

// checkEarlyHeartbeat accepts the heartbeat of an adopted attempt before this agent or keeper has its first orders. A refusal would end a
// script under `set -e`. The heartbeat is not counted: no hang is looked for yet. a.mu is held.
func (a *Agent) checkEarlyHeartbeat(uid uint32, req *nodev1.HeartbeatRequest) error {
	for key, at := range a.attempts {
		if key.job != req.GetJobId() || key.attempt != req.GetAttempt() || at.record.GetReaped() || at.record.GetStartBootNs() == 0 {
			continue
		}
		if at.record.GetOwner().GetUid() != uid {
			return ErrNotOwner
		}
		return nil
	}
	return ErrNoAttempt
}
