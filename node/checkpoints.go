package node

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/muster-hpc/muster/node/internal/agentdir"
	"github.com/muster-hpc/muster/node/internal/checkpoints"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/localsets"
	"github.com/muster-hpc/muster/node/internal/outcome"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/workorder"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects package checkpoints.

func openCheckpoints(a *Agent) (*checkpoints.Manager, error) {
	keeper := openLedger(a)
	localSets, err := openLocalSets(a)
	if err != nil {
		return nil, err
	}
	return checkpoints.New(checkpoints.Config{
		Ledger: keeper, LocalSets: localSets, Node: a.cfg.Spec, Block: &a.block,
		UserOf: a.accounts.User, CheckStorage: a.dirs.CheckCheckpointDir, Directories: a.paths.CheckpointDirs,
		Processes: a.listTrainingProcesses,
		UserError: func(err error) error { return outcome.UserError(err) },
		Unprepared: func(ctx context.Context, order *nodev1.DesiredAttempt, why error) {
			a.wg.Go(func() { a.unprepared(ctx, order, why) })
		},
	}), nil
}

// openLedger returns nil if the agent does not scan for checkpoints.
func openLedger(a *Agent) *ledger.Keeper {
	if a.cfg.Checkpoints == nil {
		return nil
	}
	keeper := ledger.New(ledger.Config{
		Dir: filepath.Join(a.cfg.reportsDir(), "ledger"), Files: a.cfg.Checkpoints, Fault: a.fault, Log: a.log,
		Report: func(ctx context.Context, report *logv1.TaskReport) (uint64, bool) {
			a.watcher.NoteSave(ctx, report)
			return a.append(ctx, report)
		},
		Unsent:  func() []*logv1.TaskReport { return a.journal.Waiting(a.journal.Count()) },
		Changed: func() { a.work.Notify(); a.news.Notify() },
	})
	keeper.Clean(func(name string) bool {
		for _, at := range a.attempts.all {
			if agentdir.AttemptFile(at.record) == name {
				return !at.record.GetReaped()
			}
		}
		return false
	})
	return keeper
}

func openLocalSets(a *Agent) (*localsets.Manager, error) {
	if !a.cfg.isKeeper() {
		if err := localsets.Relocate(a.cfg.Dir, a.cfg.LocalDir, a.cfg.Spec.GetName()); err != nil {
			return nil, fmt.Errorf("link to the jobs' local directories: %w", err)
		}
	}
	config := localsets.Config{
		Address: a.cfg.Spec.GetAgentAddress(), FastAddresses: localsets.FastAddresses(a.cfg.Spec), TLS: a.cfg.PeerTLS,
		Changed: a.news.Notify, Log: a.log,
		IsLeaseLate: func() bool { // A Sync is held for a third of the lease, so on time at least a third is left.
			left, isKnown := a.lease.RemainingOnNode()
			return isKnown && left < a.peerBook.LeaseLength()*3/10
		},
		Replicated: func(ctx context.Context, order *nodev1.DesiredAttempt, set *apiv1.ResumePoint) {
			a.append(ctx, &logv1.TaskReport{
				JobId: order.GetJob().GetId(), Fence: order.GetFence(),
				Event: &logv1.TaskReport_LocalReplicated{LocalReplicated: set},
			})
			a.news.Notify()
		},
	}
	return localsets.New(config, localsets.OpenDirectories(a.cfg.Dir, a.rebooted, a.log)), nil
}

// releaseLocalDirs deletes the directories of jobs that have released the node. a.mu is held.
func (a *Agent) releaseLocalDirs(jobs []uint32) {
	for _, job := range jobs {
		if !a.attempts.hasUnreapedAttempt(job) {
			a.checkpoints.Local().Release(job)
		}
	}
}

// CommitLocal takes a directory of a user's job as this node's part of a local checkpoint. An error's text is meant for that user.
func (a *Agent) CommitLocal(ctx context.Context, uid uint32, request *nodev1.CommitLocalRequest) (isReplicated bool, _ error) {
	return a.checkpoints.Local().Commit(ctx, uid, request)
}

// LocalCheckpointHandler answers other agents about local checkpoints. caller returns the node that makes a request.
func (a *Agent) LocalCheckpointHandler(caller func(*http.Request) (node string, isNode bool)) http.Handler {
	return a.checkpoints.Local().Handler(caller)
}

// VerifyCheckpoint compares a checkpoint of a job that runs here with its files.
func (a *Agent) VerifyCheckpoint(ctx context.Context, r *nodev1.VerifyCheckpointRequest) (*nodev1.VerifyCheckpointResponse, error) {
	attempt, isRunning := a.findRunning(r.GetCheckpoint().GetJobId())
	if !isRunning {
		return nil, ErrNoAttempt
	}
	fault, canScan := a.checkpoints.FindFault(ctx, attempt, r.Checkpoint)
	if !canScan {
		return nil, ErrNoAttempt
	}
	return &nodev1.VerifyCheckpointResponse{FaultMessage: outcome.Clip(fault)}, nil
}

func (a *Agent) findRunning(job uint32) (hook.Attempt, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, order := range a.control.desired {
		at := a.attempts.all[workorder.NewKey(job, order.GetFence())]
		if at != nil && order.GetJob().GetId() == job && order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING {
			return a.describe(at, order), true
		}
	}
	return hook.Attempt{}, false
}
