package fsm

import (
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
)

// Nodes are kept for a job where nothing of it runs: its spares, and after a failure the survivors. What is kept belongs to the attempt, as what it
// runs on does: nobody else gets it before it is given back or the job's next attempt has taken over.

// keptOn returns what an attempt keeps on a node, or nil.
func keptOn(a *apiv1.Attempt, node uint32) *apiv1.Leftover {
	if i := slices.IndexFunc(a.GetKept(), func(l *apiv1.Leftover) bool { return l.Node == node }); i >= 0 {
		return a.Kept[i]
	}
	return nil
}

// isKeptUsable reports whether what is kept on a node could be used.
func isKeptUsable(n *apiv1.Node, l *apiv1.Leftover) bool {
	return n.State == nodeUp && !n.Drain && n.Epoch == l.Epoch && !shape.Overlap(n.CpusUnusableMask, l.CpuMask) && !shape.Overlap(n.GpusUnusableMask, l.GpuMask)
}

// keepIfHealthy returns what the job keeps on a node that has confirmed the cleanup of an ended attempt. It returns nil if the node is
// released, because no restart waits for it or it is unusable.
func (m *Machine) keepIfHealthy(a *apiv1.Attempt, node uint32) *apiv1.Leftover {
	h, index := holding(a, node)
	if a.KeepUntil == nil || a.State != attemptEnding || index < 0 {
		return nil
	}
	n := m.s.Node(node)
	l := &apiv1.Leftover{Node: node, Placement: a.Fence.Placement, Epoch: h.epoch, CpuMask: h.cpus, GpuMask: h.gpus, MemoryMb: h.memory, Gres: h.gres}
	isSuspect := n.Suspect || n.Spec.Name == a.FaultNode || isBlamed(a, n) || reportOn(a, node) != nil
	if !isKeptUsable(n, l) || isSuspect || isUnprepared(a, node) || slices.Contains(NoticeOf(a).GetLeaving(), node) {
		return nil
	}
	return l
}

// dropKept gives back what an attempt keeps on some nodes, and returns the attempt as it is then.
func (m *Machine) dropKept(a *apiv1.Attempt, which func(*apiv1.Leftover) bool) *apiv1.Attempt {
	if !slices.ContainsFunc(a.Kept, which) {
		return a
	}
	next := state.CopyAttempt(a)
	next.ChargedUntil = m.chargeUse(a, m.now(), false).ChargedUntil
	next.Kept, next.Revision = nil, m.rev
	for _, l := range a.Kept {
		if which(l) {
			m.free(l.Node, state.PackAttempt(a.JobId, a.Number), &held{cpus: l.CpuMask, gpus: l.GpuMask, memory: l.MemoryMb, gres: l.Gres})
		} else {
			next.Kept = append(next.Kept, l)
		}
	}
	if len(next.Kept) == 0 && m.s.Job(a.JobId).Status.State == jobPending {
		next.KeepUntil = nil // It waits as others do.
	}
	m.s.PutAttempt(next)
	return next
}

func allKept(*apiv1.Leftover) bool { return true }

// stopKeeping releases everything that is kept for a job, also on nodes whose cleanup is unconfirmed.
func (m *Machine) stopKeeping(a *apiv1.Attempt) *apiv1.Attempt {
	if a == nil || a.KeepUntil == nil && len(a.Kept) == 0 {
		return a
	}
	a = state.CopyAttempt(m.dropKept(a, allKept))
	a.KeepUntil, a.Revision = nil, m.rev
	m.s.PutAttempt(a)
	return a
}

// lastAttempt returns the current or last attempt of a job, or nil.
func (m *Machine) lastAttempt(job *apiv1.Job) *apiv1.Attempt {
	return m.s.Attempt(job.Id, job.Status.Attempt)
}

// releaseNodes gives back nodes that an ended attempt keeps.
func (m *Machine) releaseNodes(c *logv1.ReleaseNodes) *logv1.Result {
	a := m.s.Attempt(c.JobId, c.Attempt)
	switch {
	case a == nil:
		return txn.Refused(txn.Refuse("ATTEMPT_UNKNOWN", txn.JobSubject(c.JobId), "job %d has no attempt %d", c.JobId, c.Attempt))
	case records.IsLive(a):
		return txn.Refused(txn.Refuse("ATTEMPT_LIVE", txn.JobSubject(c.JobId), "attempt %d of job %d has not ended; it has its spare nodes to its end", c.Attempt, c.JobId))
	}
	m.stopKeeping(a)
	return &logv1.Result{Attempt: a.Number}
}

// queueKeptCheck notes that a kept node may have become unusable. releaseUnusableKept checks it at the end of the command.
func (m *Machine) queueKeptCheck(n *apiv1.Node, epoch uint32) {
	if m.s.Level() < level.Recovery || len(n.Owners) == 0 {
		return
	}
	if n.State != nodeUp || n.Drain || n.Epoch != epoch || len(n.GpusUnusableMask) > 0 || len(n.CpusUnusableMask) > 0 {
		m.keptToCheck = append(m.keptToCheck, n.Number)
	}
}

// releaseUnusableKept gives back what is kept on nodes that a command made useless for that: lost, drained, or with a failed device.
func (m *Machine) releaseUnusableKept() {
	for _, number := range m.keptToCheck {
		n := m.s.Node(number)
		for _, owner := range n.Owners {
			m.dropKept(m.s.Attempt(state.UnpackAttempt(owner)), func(l *apiv1.Leftover) bool { return l.Node == number && !isKeptUsable(n, l) })
		}
	}
	m.keptToCheck = m.keptToCheck[:0]
}
