package checkpoints

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/localsets"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Local returns the store of local checkpoints, for requests that belong to no order.
func (m *Manager) Local() *localsets.Manager { return m.cfg.LocalSets }

func localDirMB(order *nodev1.DesiredAttempt) uint64 {
	return order.GetJob().GetSpec().GetCheckpoint().GetLocalDirMb()
}

// electsLocalSet reports whether an attempt prepares and may find local checkpoints of earlier ones.
func electsLocalSet(order *nodev1.DesiredAttempt) bool {
	return localDirMB(order) > 0 && order.GetWant() == nodev1.WorkState_WORK_STATE_PREPARED && order.GetFence().GetAttempt() > 1
}

// FollowLocal passes on all of the node's orders. Agent.mu is held.
func (m *Manager) FollowLocal(ctx context.Context, orders []*nodev1.DesiredAttempt, settings *apiv1.Settings,
	prepareTimeout time.Duration) {
	var attempts []localsets.Attempt
	for _, order := range orders {
		isRunning := localDirMB(order) > 0 && order.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING
		if !isRunning && !electsLocalSet(order) {
			continue
		}
		attempts = append(attempts, localsets.Attempt{
			Order: order, Slots: uint32(environ.CountNodes(order.GetNodeList())), Patience: prepareTimeout / 2,
			Block: m.cfg.Block.Find(m.cfg.Node, settings),
			User:  func() (rights.User, error) { return m.cfg.UserOf(order.GetJob().GetOwner()) },
		})
	}
	m.cfg.LocalSets.Follow(ctx, attempts)
}

// ChooseLocal returns the local checkpoint that an attempt can resume from. Its first node is not prepared until that is decided.
func (m *Manager) ChooseLocal(order *nodev1.DesiredAttempt) (choice *apiv1.ResumePoint, isDecided bool) {
	if !electsLocalSet(order) || order.GetNodeIndex() != 0 {
		return nil, true
	}
	return m.cfg.LocalSets.Choice(order.GetJob().GetId(), order.GetFence())
}

// MakeLocalDir makes a job's local directory, if it has asked for one. A disk that is too small fails only the first attempt: a
// restart is better off with fewer local checkpoints.
func (m *Manager) MakeLocalDir(order *nodev1.DesiredAttempt, user rights.User) error {
	if localDirMB(order) == 0 {
		return nil
	}
	if err := m.cfg.LocalSets.Create(order.GetJob().GetId(), user); err != nil {
		return fmt.Errorf("make the job's local directory: %w", err)
	}
	capacity, err := m.cfg.LocalSets.CapacityMB()
	if err == nil && capacity > 0 && capacity < localDirMB(order) && order.GetFence().GetAttempt() == 1 {
		return m.cfg.UserError(fmt.Errorf(
			"--local-dir asks for %d MiB, but the node's local storage has %d MiB in total; ask for less",
			localDirMB(order), capacity))
	}
	return nil
}

// LocalDir is empty for a job without a local directory.
func (m *Manager) LocalDir(order *nodev1.DesiredAttempt) string {
	if localDirMB(order) == 0 {
		return ""
	}
	return m.cfg.LocalSets.Dir(order.GetJob().GetId())
}

// LocalResumeVariables are those of environ.Late that depend on the node.
func (m *Manager) LocalResumeVariables(order *nodev1.DesiredAttempt) []string {
	if order.GetLocalResume() == nil {
		return nil
	}
	return []string{
		"MUSTER_LOCAL_CHECKPOINT_PATH=" + m.cfg.LocalSets.ResumeDir(order),
		fmt.Sprint("MUSTER_LOCAL_CHECKPOINT_STEP=", order.GetLocalResume().GetStep()),
	}
}
