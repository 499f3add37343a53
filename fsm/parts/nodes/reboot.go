package nodes

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A reboot is requested, issued when the node is idle, and complete when the node joins with another boot id. Issuing takes the node
// down, so nothing is placed there and its silence counts for nothing. Its agent then asks to join, and is told to reboot instead.

const (
	rebootRequested = apiv1.RebootState_REBOOT_STATE_REQUESTED
	rebootIssued    = apiv1.RebootState_REBOOT_STATE_ISSUED
	rebootTimedOut  = apiv1.RebootState_REBOOT_STATE_TIMED_OUT

	// DefaultRebootTimeoutS applies where Settings.reboot_timeout_s is 0. A GPU server needs 10 to 15 minutes, and longer with a
	// firmware update.
	DefaultRebootTimeoutS = 1800
)

func (m *Manager) rebootNodes(r *apiv1.RebootNodesRequest) *logv1.Result {
	if refusal := bounds.CheckText("reason", r.GetReason(), bounds.MaxNameBytes); refusal != nil {
		return txn.Refused(refusal)
	}
	if r.GetEndWorkAfterS() > bounds.MaxLeadS {
		return txn.Refused(txn.Refuse("NOTICE_INVALID", "end_work_after_s", "the deadline of a reboot is at most %d s", bounds.MaxLeadS))
	}
	var withDeadline []uint32
	result := m.forEachNode(r.GetNames(), r.GetAll(), func(n *apiv1.Node) *apiv1.ErrorDetail {
		if pools.IsOff(n) && r.All {
			return nil
		}
		if pools.IsOff(n) {
			return txn.Refuse("NODE_POWER_STATE", records.NodeSubject(n), "node %s is %s; only a node that is up can reboot", n.Spec.Name, records.DescribePower(n))
		}
		if refusal := checkCanReboot(n); refusal != nil {
			return refusal
		}
		if n.Reboot.GetState() == rebootIssued {
			return alreadyRebooting(n)
		}
		m.judge(m.ChangeNode(n, func(n *apiv1.Node) {
			n.Reboot = &apiv1.NodeReboot{
				State: rebootRequested, Asap: r.Asap || r.EndWorkAfterS > 0, NextState: r.NextState, Reason: r.Reason,
				RequestedBy: m.Caller().Name, RequestTime: m.Now(),
			}
		}))
		if r.EndWorkAfterS > 0 {
			m.endWorkAfter(m.State.Node(n.Number), cmp.Or(r.Reason, "reboot"), r.EndWorkAfterS)
			withDeadline = append(withDeadline, n.Number)
		}
		return nil
	})
	m.Notices.RecordStopDeadlines(withDeadline, r.GetEndWorkAfterS())
	return result
}

func checkCanReboot(n *apiv1.Node) *apiv1.ErrorDetail {
	name := n.Spec.Name
	switch {
	case n.Spec.CanReboot == nil:
		return txn.Refuse("AGENT_TOO_OLD", "node "+name, "the agent of node %s (version %s) is too old to reboot it; upgrade the agent",
			name, n.Spec.AgentVersion)
	case !n.Spec.GetCanReboot():
		return txn.Refuse("NO_REBOOT_PROGRAM", "node "+name,
			"the agent of node %s has no reboot program; set reboot-program in its configuration and restart it", name)
	}
	return nil
}

func alreadyRebooting(n *apiv1.Node) *apiv1.ErrorDetail {
	return txn.Refuse("NODE_REBOOTING", "node "+n.Spec.Name, "the reboot of node %s is already issued; wait until the node is back", n.Spec.Name)
}

func (m *Manager) cancelReboots(r *apiv1.CancelRebootRequest) *logv1.Result {
	return m.forEachNode(r.GetNames(), r.GetAll(), func(n *apiv1.Node) *apiv1.ErrorDetail {
		switch {
		case n.Reboot.GetState() == rebootIssued:
			return alreadyRebooting(n)
		case n.Reboot != nil:
			if n.DrainCause == apiv1.DrainCause_DRAIN_CAUSE_REBOOT {
				m.Notices.LiftStopDeadline(n)
			}
			if n = m.dropReboot(m.State.Node(n.Number)); !n.Drain && m.State.Level() >= level.Repairs {
				m.Notices.WithdrawOnNode(n)
			}
		case !r.All:
			return txn.Refuse("NO_REBOOT_PENDING", "node "+n.Spec.Name, "node %s is not waiting for a reboot", n.Spec.Name)
		}
		return nil
	})
}

func (m *Manager) dropReboot(n *apiv1.Node) *apiv1.Node {
	return m.judge(m.ChangeNode(n, func(n *apiv1.Node) { n.Reboot = nil }))
}

// rebootReason is the operator's reason with the progress of the reboot.
func rebootReason(r *apiv1.NodeReboot) string {
	switch r.State {
	case rebootIssued:
		return withProgress(r, "reboot issued")
	case rebootTimedOut:
		return withProgress(r, "reboot timed out")
	default:
		return cmp.Or(r.Reason, "Reboot ASAP")
	}
}

func withProgress(r *apiv1.NodeReboot, progress string) string {
	if r.Reason == "" {
		return progress
	}
	return r.Reason + " : " + progress // Slurm's separator, which scripts look for
}

// isDueForReboot reports whether a node waits for a reboot and is idle. Its owners include kept nodes and unconfirmed cleanups.
func isDueForReboot(n *apiv1.Node) bool {
	return n.Reboot.GetState() == rebootRequested && len(n.Owners) == 0 && n.State == records.NodeUp && !n.Suspect
}

// NodeChanged implements store.NodeObserver.
func (m *Manager) NodeChanged(_, n *apiv1.Node) { m.queueReboot(n) }

func (m *Manager) queueReboot(n *apiv1.Node) {
	if isDueForReboot(n) {
		m.dueForReboot = append(m.dueForReboot, n.Number)
	}
}

// IssueReboots issues the reboots of the nodes that the command has left idle.
func (m *Manager) IssueReboots() {
	due := m.dueForReboot
	for _, number := range due {
		n := m.State.Node(number)
		if !isDueForReboot(n) || records.OpenRestore(m.View()) != nil { // After a restore the node may run jobs that are yet to be adopted.
			continue
		}
		if refusal := checkCanReboot(n); refusal != nil { // The agent has changed since the request.
			m.failReboot(n, refusal.Sentence)
			continue
		}
		n = m.advanceReboot(n, rebootIssued)
		m.judge(m.markDown(n, rebootReason(n.Reboot), "muster", false))
	}
	m.dueForReboot = due[:0]
}

func (m *Manager) advanceReboot(n *apiv1.Node, to apiv1.RebootState) *apiv1.Node {
	return m.ChangeNode(n, func(n *apiv1.Node) {
		n.Reboot = proto.CloneOf(n.Reboot)
		n.Reboot.State = to
		if to == rebootIssued {
			n.Reboot.IssueTime = m.Now()
		}
		if !n.Drain {
			n.Reason, n.ReasonBy, n.ReasonTime = rebootReason(n.Reboot), "muster", m.Now()
		}
	})
}

func (m *Manager) rebootTimeoutS() uint32 {
	return cmp.Or(m.State.Settings().RebootTimeoutS, DefaultRebootTimeoutS)
}

// tickReboot times a reboot out when its node has not come back in time, and looks again at one that a restore has delayed.
func (m *Manager) tickReboot(n *apiv1.Node) *apiv1.Node {
	m.queueReboot(n)
	if n.Reboot.GetState() != rebootIssued {
		return n
	}
	issued := n.Reboot.IssueTime
	deadline := &timestamppb.Timestamp{Seconds: issued.Seconds + int64(m.rebootTimeoutS()), Nanos: issued.Nanos}
	if records.Later(deadline, m.Now()) {
		return n
	}
	return m.advanceReboot(n, rebootTimedOut)
}

// MustReboot reports whether a joining agent is to run its reboot program instead. n may be nil.
func MustReboot(n *apiv1.Node, j *logv1.JoinNode) bool {
	isIssued := n.GetReboot().GetState() == rebootIssued
	return isIssued && n.Instance.BootId == j.Instance.GetBootId() && j.Spec.GetCanReboot() && j.RebootFailureMessage == ""
}

// concludeReboot completes or fails the reboot of a node that has just joined. before is the node before the join.
func (m *Manager) concludeReboot(before *apiv1.Node, j *logv1.JoinNode) *apiv1.Node {
	n := m.State.Node(before.Number)
	if n.Reboot == nil {
		return n
	}
	hasNewBoot := before.Instance.BootId != j.Instance.BootId
	if n.Reboot.State == rebootRequested {
		// A boot that began before the request may lack what the operator installed for it.
		bootedSinceRequest := hasNewBoot && j.Spec.BootTime != nil && records.Later(j.Spec.BootTime, n.Reboot.RequestTime)
		if bootedSinceRequest {
			return m.CompleteReboot(n)
		}
		return n
	}
	switch refusal := checkCanReboot(n); {
	case hasNewBoot:
		return m.CompleteReboot(n)
	case j.RebootFailureMessage != "":
		return m.failReboot(n, j.RebootFailureMessage)
	case refusal != nil:
		return m.failReboot(n, refusal.Sentence)
	default:
		return m.failReboot(n, fmt.Sprintf("the machine did not restart within %s; check its reboot program", txn.FormatDuration(m.rebootTimeoutS())))
	}
}

// CompleteReboot gives a node that has rebooted the state that was requested.
func (m *Manager) CompleteReboot(n *apiv1.Node) *apiv1.Node {
	r := n.Reboot
	return m.judge(m.ChangeNode(n, func(n *apiv1.Node) {
		n.Reboot = nil
		switch r.NextState {
		case apiv1.RebootNextState_REBOOT_NEXT_STATE_RESUME:
			// Unlike an operator's resume this waives no condition, and leaves a drain that is newer than the request.
			n.LaunchFailures = 0
			if HasLastingDrain(n) && !records.Later(n.ReasonTime, r.RequestTime) {
				n.Resumes++
				Undrain(n)
			}
		case apiv1.RebootNextState_REBOOT_NEXT_STATE_DOWN:
			m.drainAfterReboot(n, withProgress(r, "reboot complete"), r.RequestedBy)
		case apiv1.RebootNextState_REBOOT_NEXT_STATE_UNSPECIFIED:
		}
	}))
}

func (m *Manager) failReboot(n *apiv1.Node, why string) *apiv1.Node {
	return m.judge(m.ChangeNode(n, func(n *apiv1.Node) {
		if isRebootOfRepair(n) {
			n.Repair = proto.CloneOf(n.Repair)
			n.Repair.FailureMessage = why
		} else {
			m.drainAfterReboot(n, withProgress(n.Reboot, "reboot failed: "+why), "muster")
		}
		n.Reboot = nil
	}))
}

// drainAfterReboot drains a copy of a node until an operator resumes it.
func (m *Manager) drainAfterReboot(n *apiv1.Node, reason, by string) {
	if HasLastingDrain(n) && n.ReasonBy != "muster" {
		reason = fmt.Sprintf("%s (drained by %s: %s)", reason, n.ReasonBy, n.Reason)
	}
	Undrain(n)
	n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, reason, by, m.Now()
}
