package node

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/notice"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch"
	"github.com/muster-hpc/muster/node/watch/postmortem"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects packages watch and postmortem.

func newWatcher(a *Agent) *watch.Watcher {
	return watch.New(watch.Config{
		Append:   a.append,
		Remember: a.rememberProgress,
		Usage: func(job uint32, step *uint32) ([]*nodev1.TaskUsage, bool) {
			return usage.Sample(a.listTrainingSteps(job, step))
		},
		ServiceUsage: a.sampleServices,
		Steps:        a.listTrainingSteps,
		Processes:    a.listTrainingProcesses,
		UserOf:       a.accounts.User,
		LacksStorage: a.dirs.LacksStorage,
		WatchGPUWork: func(order *nodev1.DesiredAttempt) func() bool { return gpuwatch.WatchWork(a.cfg.Accelerators, order) },
		WatchFabric:  func() func() map[string]uint64 { return a.health.Links.WatchTraffic().Read },
		Sync:         a.news.Notify,
		Spawn:        a.wg.Go,
		JobPath:      a.paths.JobPath,
		NoticeFile:   a.records.NoticeFile,
		Log:          a.log,
		StepDir:      a.records.StepDir,
		FindPrivate: func(order *nodev1.DesiredAttempt, path string) (root, rest string, err error) {
			dir, isPrivate := a.paths.InPrivate(path)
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

// rememberProgress puts into an attempt's record what is to outlive the agent.
func (a *Agent) rememberProgress(name string, memory *nodev1.ProgressRecord) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts.all {
		if agentdir.AttemptFile(at.record) == name {
			at.record.Progress = memory
			a.records.SaveAttempt(at.record)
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
func (a *Agent) Heartbeat(uid uint32, pid int, req *nodev1.HeartbeatRequest) (*apiv1.Notice, error) {
	if req.GetNoControllerAnswered() {
		return nil, a.reportNoController(uid, req.GetJobId(), req.GetAttempt())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, order := range a.control.desired {
		if order.GetJob().GetId() != req.GetJobId() || order.GetFence().GetAttempt() != req.GetAttempt() {
			continue
		}
		at := a.attempts.all[workorder.NewKey(req.GetJobId(), order.GetFence())]
		if !at.isLive() || at.record.GetStartBootNs() == 0 {
			continue
		}
		if order.GetJob().GetOwner().GetUid() != uid {
			return nil, ErrNotOwner
		}
		if !runsOnlyServices(order) { // A heartbeat does not say its step.
			a.watcher.Heartbeat(a.describe(at, order), pid, req)
			at.meter.NoteBusy(a.boot(), req.GetRank(), req.GetBusyUs())
		}
		n, _ := notice.InForce(order, clustertime.Now())
		return n, nil
	}
	if a.control.holds == nil {
		return nil, a.attempts.checkEarlyHeartbeat(uid, req)
	}
	return nil, ErrNoAttempt
}

// runsOnlyServices reports whether an order has steps, and all are replicas of services.
func runsOnlyServices(order *nodev1.DesiredAttempt) bool {
	mayTrain := func(s *nodev1.DesiredStep) bool {
		return !jobroles.IsServiceStep(order.GetJob().GetSpec(), s.GetStep().GetSpec())
	}
	return len(order.GetSteps()) > 0 && !slices.ContainsFunc(order.GetSteps(), mayTrain)
}

// checkEarlyHeartbeat accepts the heartbeat of an adopted attempt before this agent or keeper has its first orders. A refusal would end a
// script under `set -e`. The heartbeat is not counted: no hang is looked for yet. Agent.mu is held.
func (t *attemptTable) checkEarlyHeartbeat(uid uint32, req *nodev1.HeartbeatRequest) error {
	for key, at := range t.all {
		if key.Job != req.GetJobId() || key.Attempt != req.GetAttempt() || at.record.GetReaped() || at.record.GetStartBootNs() == 0 {
			continue
		}
		if at.record.GetOwner().GetUid() != uid {
			return ErrNotOwner
		}
		return nil
	}
	return ErrNoAttempt
}

// listSpools returns the spool files of the steps whose ends are not reported yet.
func (a *Agent) listSpools() (paths []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts.all {
		for _, s := range at.steps {
			if s.reported || s.dir == "" {
				continue
			}
			for _, f := range s.record.GetFiles() {
				paths = append(paths, filepath.Join(s.dir, run.ErrFile(f.Rank)), filepath.Join(s.dir, run.OutFile(f.Rank)))
			}
		}
	}
	return paths
}

// describeOutput describes a step for package postmortem. a.mu is held.
func (a *Agent) describeOutput(s *step) postmortem.Step {
	return postmortem.Step{
		Order: s.record.GetOrder(), Files: s.record.GetFiles(), Dir: s.dir, Final: s.final, Redirections: &s.redirections,
		Settings: a.control.settings, NodeNumber: a.control.number,
	}
}
