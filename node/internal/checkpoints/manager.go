package checkpoints

import (
	"context"

	"github.com/muster-hpc/muster/node/internal/blockname"
	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/localsets"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/rights"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Config connects a Manager to its agent.
type Config struct {
	// Ledger is nil if the agent does not scan for checkpoints.
	Ledger    *ledger.Keeper
	LocalSets *localsets.Manager
	Node      *apiv1.NodeSpec
	Block     *blockname.Finder

	// UserOf looks up a job's user. It may block.
	UserOf func(*apiv1.JobOwner) (rights.User, error)
	// CheckStorage returns an error if a job cannot use a directory on this node. It may block.
	CheckStorage func(ctx context.Context, order *nodev1.DesiredAttempt, dir string, need storage.Need) error
	// Directories returns a job's checkpoint directories as they are named on this node.
	Directories func(*nodev1.DesiredAttempt) []string
	// Processes lists a job's processes on this node, by step. It takes Agent.mu.
	Processes func(job uint32) map[uint32][]int
	// Unprepared reports, without blocking, that the node cannot take part in an attempt.
	Unprepared func(ctx context.Context, order *nodev1.DesiredAttempt, why error)
	// UserError marks an error as the fault of the job's user.
	UserError func(error) error
}

// Manager follows the checkpoints of a node's attempts. Its methods need Agent.mu only where they say so.
type Manager struct {
	cfg Config

	// unchecked has the attempts that were reported because their checkpoints cannot be checked. Agent.mu guards it.
	unchecked map[string]bool
}

// New returns a Manager that knows no attempt.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, unchecked: map[string]bool{}} }

// Hook returns the Manager's row in the agent's list.
func (m *Manager) Hook() hook.Hook {
	if m.cfg.Ledger == nil {
		return hook.Hook{}
	}
	return hook.Hook{
		Ordered: m.tend, StepEnded: m.noteStepEnd, BeforeStepReport: m.scanAfterStep, AfterCleanup: m.scanLast, Forgotten: m.forget,
	}
}

// Close waits for the scans and copies. The contexts of all events must have ended.
func (m *Manager) Close() {
	if m.cfg.Ledger != nil {
		m.cfg.Ledger.Wait()
	}
	m.cfg.LocalSets.Close()
}
