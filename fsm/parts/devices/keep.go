package devices

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Nodes are kept for a job where nothing of it runs: its spares, and after a failure the survivors. What is kept belongs to the attempt, as what it
// runs on does: nobody else gets it before it is given back or the job's next attempt has taken over.

// IsKeptUsable reports whether what is kept on a node could be used.
func IsKeptUsable(n *apiv1.Node, l *apiv1.Leftover) bool {
	return n.State == records.NodeUp && !n.Drain && n.Epoch == l.Epoch && !shape.Overlap(n.CpusUnusableMask, l.CpuMask) && !shape.Overlap(n.GpusUnusableMask, l.GpuMask)
}

// KeepIfHealthy returns what the job keeps on a node that has confirmed the cleanup of an ended attempt. It returns nil if the node is
// released, because no restart waits for it or it is unusable.
func (m *Manager) KeepIfHealthy(a *apiv1.Attempt, node uint32) *apiv1.Leftover {
	h, index := records.HeldOn(a, node)
	if a.KeepUntil == nil || a.State != records.AttemptEnding || index < 0 {
		return nil
	}
	n := m.State.Node(node)
	l := &apiv1.Leftover{Node: node, Placement: a.Fence.Placement, Epoch: h.Epoch, CpuMask: h.CPUs, GpuMask: h.GPUs, MemoryMb: h.MemoryMB, Gres: h.Gres}
	isSuspect := n.Suspect || n.Spec.Name == a.FaultNode || records.IsBlamed(a, n) || records.ReportOn(a, node) != nil
	if !IsKeptUsable(n, l) || isSuspect || records.IsUnprepared(a, node) || slices.Contains(records.NoticeOf(a).GetLeaving(), node) {
		return nil
	}
	return l
}

// DropKept gives back what an attempt keeps on some nodes, and returns the attempt as it is then.
func (m *Manager) DropKept(a *apiv1.Attempt, which func(*apiv1.Leftover) bool) *apiv1.Attempt {
	if !slices.ContainsFunc(a.Kept, which) {
		return a
	}
	next := state.CopyAttempt(a)
	next.ChargedUntil = m.ChargeUse(a, m.Now(), false).ChargedUntil
	next.Kept, next.Revision = nil, m.Revision
	for _, l := range a.Kept {
		if which(l) {
			m.release(l.Node, state.PackAttempt(a.JobId, a.Number), &records.Held{CPUs: l.CpuMask, GPUs: l.GpuMask, MemoryMB: l.MemoryMb, Gres: l.Gres})
		} else {
			next.Kept = append(next.Kept, l)
		}
	}
	if len(next.Kept) == 0 && m.State.Job(a.JobId).Status.State == records.JobPending {
		next.KeepUntil = nil // It waits as others do.
	}
	m.State.PutAttempt(next)
	return next
}

// AllKept selects every kept node for DropKept.
func AllKept(*apiv1.Leftover) bool { return true }

// StopKeeping releases everything that is kept for a job, also on nodes whose cleanup is unconfirmed.
func (m *Manager) StopKeeping(a *apiv1.Attempt) *apiv1.Attempt {
	if a == nil || a.KeepUntil == nil && len(a.Kept) == 0 {
		return a
	}
	a = state.CopyAttempt(m.DropKept(a, AllKept))
	a.KeepUntil, a.Revision = nil, m.Revision
	m.State.PutAttempt(a)
	return a
}

// ReleaseNodes gives back nodes that an ended attempt keeps.
func (m *Manager) ReleaseNodes(c *logv1.ReleaseNodes) *logv1.Result {
	a := m.State.Attempt(c.JobId, c.Attempt)
	switch {
	case a == nil:
		return txn.Refused(txn.Refuse("ATTEMPT_UNKNOWN", txn.JobSubject(c.JobId), "job %d has no attempt %d", c.JobId, c.Attempt))
	case records.IsLive(a):
		return txn.Refused(txn.Refuse("ATTEMPT_LIVE", txn.JobSubject(c.JobId), "attempt %d of job %d has not ended; it has its spare nodes to its end", c.Attempt, c.JobId))
	}
	m.StopKeeping(a)
	return &logv1.Result{Attempt: a.Number}
}

// NodeChanged implements store.NodeObserver.
func (m *Manager) NodeChanged(old, n *apiv1.Node) { m.QueueKeptCheck(n, old.Epoch) }

// QueueKeptCheck notes that a kept node may have become unusable. ReleaseUnusableKept checks it at the end of the command.
func (m *Manager) QueueKeptCheck(n *apiv1.Node, epoch uint32) {
	if m.State.Level() < level.Recovery || len(n.Owners) == 0 {
		return
	}
	if n.State != records.NodeUp || n.Drain || n.Epoch != epoch || len(n.GpusUnusableMask) > 0 || len(n.CpusUnusableMask) > 0 {
		m.keptToCheck = append(m.keptToCheck, n.Number)
	}
}

// ReleaseUnusableKept gives back what is kept on nodes that a command made useless for that: lost, drained, or with a failed device.
func (m *Manager) ReleaseUnusableKept() {
	together := 1
	if m.State.Level() >= level.BoundedEntries { // Each change of an attempt copies its list of kept nodes.
		together = max(len(m.keptToCheck), 1)
	}
	for numbers := range slices.Chunk(m.keptToCheck, together) {
		var owners []uint64
		for _, number := range numbers {
			owners = append(owners, m.State.Node(number).Owners...)
		}
		slices.Sort(owners)
		isChecked := records.SetOf(numbers)
		for _, owner := range slices.Compact(owners) {
			m.DropKept(m.State.Attempt(state.UnpackAttempt(owner)), func(l *apiv1.Leftover) bool {
				return isChecked[l.Node] && !IsKeptUsable(m.State.Node(l.Node), l)
			})
		}
	}
	m.keptToCheck = m.keptToCheck[:0]
}
