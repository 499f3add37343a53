package checkpoints

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/node/internal/hook"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/ledger"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// describe returns an attempt as package ledger sees it.
func (m *Manager) describe(at hook.Attempt) ledger.Attempt {
	order := at.Order
	return ledger.Attempt{
		Name: at.Name, Order: order, Started: at.IsStarted,
		Interval:    time.Duration(at.Settings.GetCheckpointScanS()) * time.Second,
		User:        func() (rights.User, error) { return m.cfg.UserOf(order.GetJob().GetOwner()) },
		Directories: m.cfg.Directories(order),
		Processes:   func() map[uint32][]int { return m.cfg.Processes(at.Job) },
		Storage: func(ctx context.Context, dir string, need storage.Need) error {
			return m.cfg.CheckStorage(ctx, order, dir, need)
		},
	}
}

// tend has the checkpoints of an attempt scanned on its first node.
func (m *Manager) tend(ctx context.Context, at hook.Attempt) {
	if at.Order.GetNodeIndex() != 0 || !at.HasStorage {
		return
	}
	attempt := m.describe(at)
	m.cfg.Ledger.Tend(ctx, attempt)
	if _, _, err := m.cfg.Ledger.Checked(attempt); err != nil && !m.unchecked[at.Name] {
		m.unchecked[at.Name] = true
		m.cfg.Unprepared(ctx, at.Order, err)
	}
}

func (m *Manager) noteStepEnd(step hook.Step) {
	if !workorder.IsService(step.Record.GetOrder()) {
		m.cfg.Ledger.NoteStepEnd(step.Attempt.Name, step.ID, step.WrittenBytes)
	}
}

// scanAfterStep puts what a script has saved into the journal, ahead of the script's end. It does the same for a trainer that may restart
// alone, because its next step gets the best checkpoint that the controllers know.
func (m *Manager) scanAfterStep(ctx context.Context, step hook.Step) {
	if step.IsScript() && !step.HasFailed && step.IsJudged() {
		m.scanLast(ctx, step.Attempt)
	}
	order := step.Record.GetOrder()
	if !workorder.MayRestartAlone(order) {
		return
	}
	spec := order.GetJob().GetSpec()
	mayOthersWrite := false
	for i, role := range spec.Roles {
		isOwn := i == int(order.Steps[0].Step.Spec.GetRole())
		mayOthersWrite = mayOthersWrite || !role.Service && (!isOwn || jobroles.CountWanted(spec, role) > 1)
	}
	m.cfg.Ledger.ScanNow(ctx, step.Attempt.Name, mayOthersWrite)
}

func (m *Manager) scanLast(ctx context.Context, at hook.Attempt) {
	if at.Order.GetJob() != nil && at.Order.GetNodeIndex() == 0 {
		m.cfg.Ledger.Last(ctx, m.describe(at))
	}
}

func (m *Manager) forget(at hook.Attempt) {
	m.cfg.Ledger.Forget(at.Name)
	delete(m.unchecked, at.Name)
}

// CheckResume returns what was found of the checkpoints from which a preparing attempt can resume. Its first node is
// not prepared until that check is done.
func (m *Manager) CheckResume(at hook.Attempt) (check *logv1.ResumeCheck, isDone bool) {
	if m.cfg.Ledger == nil || at.Order.GetNodeIndex() != 0 {
		return nil, true
	}
	check, isReady, err := m.cfg.Ledger.Checked(m.describe(at))
	return check, isReady && err == nil
}

// IsChecking reports whether a preparing attempt's checkpoints are being looked at, which has a time limit of its own.
func (m *Manager) IsChecking(name string) bool {
	return m.cfg.Ledger != nil && m.cfg.Ledger.IsChecking(name)
}

// FindFault compares a checkpoint of a running attempt with its files. canScan is false if the agent scans nothing.
func (m *Manager) FindFault(ctx context.Context, at hook.Attempt, c *apiv1.Checkpoint) (fault string, canScan bool) {
	if m.cfg.Ledger == nil {
		return "", false
	}
	return m.cfg.Ledger.FindFault(ctx, m.describe(at), c), true
}

// Retell has the checkpoints of running attempts reported again, because the controllers have lost reports.
func (m *Manager) Retell() {
	if m.cfg.Ledger != nil {
		m.cfg.Ledger.Retell()
	}
}
