package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/localsets"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// This file connects package localsets.

func localDirMB(order *nodev1.DesiredAttempt) uint64 {
	return order.GetJob().GetSpec().GetCheckpoint().GetLocalDirMb()
}

// electsLocalSet reports whether an attempt prepares and may find local checkpoints of earlier ones.
func electsLocalSet(order *nodev1.DesiredAttempt) bool {
	return localDirMB(order) > 0 && order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED && order.GetFence().GetAttempt() > 1
}

func (a *Agent) openLocalSets() error {
	if !a.isKeeper() {
		if err := localsets.Relocate(a.cfg.Dir, a.cfg.LocalDir, a.cfg.Spec.GetName()); err != nil {
			return fmt.Errorf("link to the jobs' local directories: %w", err)
		}
	}
	config := localsets.Config{
		Address: a.cfg.Spec.GetAgentAddress(), FastAddresses: localsets.FastAddresses(a.cfg.Spec), TLS: a.cfg.PeerTLS, Changed: a.news.Notify, Log: a.log,
		IsLeaseLate: func() bool { // A Sync is held for a third of the lease, so on time at least a third is left.
			a.mu.Lock()
			defer a.mu.Unlock()
			length := a.peerBook.LeaseLength()
			left, isKnown := a.lease.RemainingOnNode(length)
			return isKnown && left < length*3/10
		},
		Replicated: func(ctx context.Context, order *nodev1.DesiredAttempt, set *apiv1.ResumePoint) {
			a.append(ctx, &logv1.TaskReport{JobId: order.GetJob().GetId(), Fence: order.GetFence(), Event: &logv1.TaskReport_LocalReplicated{LocalReplicated: set}})
			a.news.Notify()
		},
	}
	a.localSets = localsets.New(config, localsets.OpenDirectories(a.cfg.Dir, a.rebooted, a.log))
	return nil
}

// followLocalSets passes the orders on. a.mu is held.
func (a *Agent) followLocalSets(ctx context.Context) {
	var attempts []localsets.Attempt
	for _, order := range a.control.desired {
		isRunning := localDirMB(order) > 0 && order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING
		if !isRunning && !electsLocalSet(order) {
			continue
		}
		timeout := cmp.Or(time.Duration(a.control.settings.GetPrepareTimeoutMs())*time.Millisecond, defaultPrepareTimeout)
		attempts = append(attempts, localsets.Attempt{
			Order: order, Slots: uint32(environ.CountNodes(order.GetNodeList())), Patience: timeout / 2,
			Block: a.block.Find(a.cfg.Spec, a.control.settings),
			User:  func() (rights.User, error) { return a.userOf(order.GetJob().GetOwner()) },
		})
	}
	a.localSets.Follow(ctx, attempts)
}

// localChoice returns the local checkpoint that an attempt can resume from. Its first node is not prepared until that is decided.
func (a *Agent) localChoice(order *nodev1.DesiredAttempt) (choice *apiv1.ResumePoint, isDecided bool) {
	if !electsLocalSet(order) || order.GetNodeIndex() != 0 {
		return nil, true
	}
	return a.localSets.Choice(order.GetJob().GetId(), order.GetFence())
}

// makeLocalDir makes a job's local directory, if it has asked for one. A disk that is too small fails only the first attempt: a
// restart is better off with fewer local checkpoints.
func (a *Agent) makeLocalDir(order *nodev1.DesiredAttempt, who account) error {
	if localDirMB(order) == 0 {
		return nil
	}
	if err := a.localSets.Create(order.GetJob().GetId(), rights.User{UID: who.uid, GID: who.gid}); err != nil {
		return fmt.Errorf("make the job's local directory: %w", err)
	}
	capacity, err := a.localSets.CapacityMB()
	if err == nil && capacity > 0 && capacity < localDirMB(order) && order.GetFence().GetAttempt() == 1 {
		return userError(fmt.Errorf("--local-dir asks for %d MiB, but the node's local storage has %d MiB in total; ask for less", localDirMB(order), capacity))
	}
	return nil
}

// localDirOf is empty for a job without a local directory.
func (a *Agent) localDirOf(order *nodev1.DesiredAttempt) string {
	if localDirMB(order) == 0 {
		return ""
	}
	return a.localSets.Dir(order.GetJob().GetId())
}

// localResumeVariables are those of environ.Late that depend on the node.
func (a *Agent) localResumeVariables(order *nodev1.DesiredAttempt) []string {
	if order.GetLocalResume() == nil {
		return nil
	}
	return []string{"MUSTER_LOCAL_CHECKPOINT_PATH=" + a.localSets.ResumeDir(order), fmt.Sprint("MUSTER_LOCAL_CHECKPOINT_STEP=", order.GetLocalResume().GetStep())}
}

// hasUnreapedAttempt protects a job's directory also from a restored cluster that does not know the job yet. a.mu is held.
func (a *Agent) hasUnreapedAttempt(job uint32) bool {
	for _, at := range a.index.byJob[job] {
		if !at.record.GetReaped() && !a.ofEarlierBoot(at) {
			return true
		}
	}
	return false
}

// releaseLocalDirs deletes the directories of jobs that have released the node. a.mu is held.
func (a *Agent) releaseLocalDirs(jobs []uint32) {
	for _, job := range jobs {
		if !a.hasUnreapedAttempt(job) {
			a.localSets.Release(job)
		}
	}
}

// CommitLocal takes a directory of a user's job as this node's part of a local checkpoint. An error's text is meant for that user.
func (a *Agent) CommitLocal(ctx context.Context, uid uint32, request *nodev1.CommitLocalRequest) (isReplicated bool, _ error) {
	return a.localSets.Commit(ctx, uid, request)
}

// LocalCheckpointHandler answers other agents about local checkpoints. caller returns the node that makes a request.
func (a *Agent) LocalCheckpointHandler(caller func(*http.Request) (node string, isNode bool)) http.Handler {
	return a.localSets.Handler(caller)
}
