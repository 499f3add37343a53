package nodes

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// SuspectNode marks a node of which nothing was heard for a lease, or takes the mark away.
func (m *Manager) SuspectNode(c *logv1.SuspectNode) *logv1.Result {
	n := m.State.Node(c.Node)
	if n == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", c.Node), "there is no node with the number %d", c.Node))
	}
	subject := "node " + n.Spec.Name
	switch {
	case n.Epoch != c.Epoch:
		return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d, not %d", n.Spec.Name, n.Epoch, c.Epoch))
	case n.State != records.NodeUp:
		return txn.Refused(txn.Refuse("NODE_DOWN", subject, "node %s is lost already", n.Spec.Name))
	case n.Suspect != c.Suspect:
		m.ChangeNode(n, func(n *apiv1.Node) { n.Suspect = c.Suspect })
	}
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// EndOnNode ends every live attempt on the node. Attempts placed there in an epoch up to gone have certainly stopped, so they continue on
// their other nodes if the job tolerates lost nodes.
func (m *Manager) EndOnNode(n *apiv1.Node, message string, gone uint32) {
	for _, a := range m.LiveAttemptsOn(n.Number) {
		if h, _ := records.HeldOn(a, n.Number); h.Epoch > gone {
			m.Attempts.FailNode(a, outcome.Ending{Class: records.ClassHardware, Message: message, FaultNode: n.Number})
			continue
		}
		if a = m.Attempts.LoseFrom(a, n, message); a.State == records.AttemptRunning {
			m.Attempts.ConfirmCleanup(a, n.Number)
		}
	}
}

// endOnSilence ends the attempts that a lost node self-fences, and those that have not started. A job with --no-kill releases the node.
// Other attempts keep running, because silence does not prove that they have stopped.
func (m *Manager) endOnSilence(n *apiv1.Node, message string) {
	for _, a := range m.LiveAttemptsOn(n.Number) {
		switch {
		case m.State.Job(a.JobId).Spec.AutomaticRecovery, m.State.Level() >= level.Resizing && m.Attempts.GoesOnWithout(a, n.Number):
			m.Attempts.FailNode(a, outcome.Ending{Class: records.ClassHardware, Message: message, FaultNode: n.Number})
		case a.State == records.AttemptPreparing:
			// A launch that failed is tried again also for a job that may not be repeated. The node is not charged: it is down already.
			m.Attempts.Finish(a, outcome.Ending{Class: records.ClassLaunch, Message: message})
		}
	}
}

// LoseNode declares a node lost.
func (m *Manager) LoseNode(l *logv1.LoseNode) *logv1.Result {
	n := m.State.Node(l.Node)
	if n == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", l.Node), "there is no node with the number %d", l.Node))
	}
	subject := "node " + n.Spec.Name
	switch {
	case n.Epoch != l.Epoch:
		return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d, not %d", n.Spec.Name, n.Epoch, l.Epoch))
	case n.State != records.NodeUp:
		return txn.Refused(txn.Refuse("NODE_DOWN", subject, "node %s is lost already", n.Spec.Name))
	}
	n = m.markDown(n, l.Sentence, "muster", true)
	m.endOnSilence(n, describeLoss(n, l.Sentence))
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// markDown takes a node down: its epoch rises, so that nothing that was decided for it before is placed there.
func (m *Manager) markDown(n *apiv1.Node, message, by string, silent bool) *apiv1.Node {
	m.State.Touch(n.Number)
	return m.ChangeNode(n, func(n *apiv1.Node) {
		n.State, n.Epoch, n.LostOnSilence, n.Suspect = records.NodeDown, n.Epoch+1, silent, false
		if !n.Drain || by != "muster" {
			n.Reason, n.ReasonBy, n.ReasonTime = message, by, m.Now()
		}
	})
}

func describeLoss(n *apiv1.Node, why string) string {
	return fmt.Sprintf("node %s was lost: %s", n.Spec.Name, why)
}

// FenceNode confirms the cleanup of a lost node's ended attempts that self-fence, or of all its attempts if it is powered off.
func (m *Manager) FenceNode(f *logv1.FenceNode) *logv1.Result {
	n := m.State.Node(f.Node)
	if n == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", f.Node), "there is no node with the number %d", f.Node))
	}
	subject := "node " + n.Spec.Name
	if f.JobId != 0 {
		return m.fenceAttempt(f, n)
	}
	switch {
	case f.Epoch == 0 || f.Epoch > n.Epoch:
		return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d; %d cannot be fenced", n.Spec.Name, n.Epoch, f.Epoch))
	case f.Epoch == n.Epoch && n.State == records.NodeUp:
		return txn.Refused(txn.Refuse("NODE_NOT_LOST", subject, "node %s is up in epoch %d; declare it lost first", n.Spec.Name, n.Epoch))
	}
	if f.PoweredOff && n.State == records.NodeDown { // Also what went on through its silence is over.
		n = m.MarkConfirmedDead(n)
		m.EndOnNode(n, fmt.Sprintf("node %s was powered off", n.Spec.Name), f.Epoch)
	}
	n = m.FenceEndedAttempts(n, f.Epoch, f.PoweredOff)
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// NeverStartsOn reports whether an attempt left a node, or ended, before it started. The node never gets a launch order for it, so its
// cleanup needs no confirmation.
func NeverStartsOn(v *state.View, a *apiv1.Attempt, node uint32) bool {
	leftUnstarted := slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node && !l.Started })
	return v.Level() >= level.UnstartedNeedsNoCleanup && (a.StartTime == nil && !records.IsLive(a) || leftUnstarted)
}

// fenceAttempt confirms the cleanup of one attempt on a node where it has self-fenced or never started, whatever the node's state.
func (m *Manager) fenceAttempt(f *logv1.FenceNode, n *apiv1.Node) *logv1.Result {
	subject := txn.JobSubject(f.JobId)
	a := m.State.Attempt(f.JobId, f.Attempt)
	if a == nil {
		return txn.Refused(txn.Refuse("ATTEMPT_UNKNOWN", subject, "job %d has no attempt %d", f.JobId, f.Attempt))
	}
	if slices.Contains(a.Unaccounted, n.Number) {
		h, index := records.HeldOn(a, n.Number)
		selfFences := m.State.Job(f.JobId).Spec.AutomaticRecovery || records.FenceDelayOn(a, n) > 0
		switch {
		case f.PoweredOff || !selfFences && !NeverStartsOn(m.View(), a, n.Number):
			return txn.Refused(txn.Refuse("ATTEMPT_GOES_ON", subject, "job %d does not self-fence: node %s must confirm its cleanup", f.JobId, n.Spec.Name))
		case index >= 0 && (a.State == records.AttemptPreparing || a.State == records.AttemptRunning):
			return txn.Refused(txn.Refuse("ATTEMPT_LIVE", subject, "attempt %d of job %d has not ended, so its cleanup cannot be confirmed", a.Number, f.JobId))
		case h.Epoch > f.Epoch:
			return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "attempt %d of job %d was placed on node %s in epoch %d, not by %d", a.Number, f.JobId,
				n.Spec.Name, h.Epoch, f.Epoch))
		}
		m.Attempts.ConfirmCleanup(a, n.Number)
	}
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// FenceEndedAttempts confirms the cleanup of the ended attempts up to an epoch that self-fence, or of all if the node is powered off.
func (m *Manager) FenceEndedAttempts(n *apiv1.Node, epoch uint32, poweredOff bool) *apiv1.Node {
	for _, a := range slices.Collect(m.State.NodeAttempts(n.Number)) {
		h, index := records.HeldOn(a, n.Number)
		live := index >= 0 && (a.State == records.AttemptPreparing || a.State == records.AttemptRunning)
		if h == nil || live || h.Epoch > epoch {
			continue
		}
		if poweredOff || m.State.Job(a.JobId).Spec.AutomaticRecovery {
			m.Attempts.ConfirmCleanup(a, n.Number)
		}
	}
	n = m.State.Node(n.Number)
	if epoch <= n.FencedEpoch {
		return n
	}
	return m.ChangeNode(n, func(n *apiv1.Node) { n.FencedEpoch = epoch })
}

// MarkConfirmedDead notes that a lost node is known to be dead, or that an operator answers for it.
func (m *Manager) MarkConfirmedDead(n *apiv1.Node) *apiv1.Node {
	if !n.LostOnSilence {
		return n
	}
	return m.ChangeNode(n, func(n *apiv1.Node) { n.LostOnSilence = false })
}
