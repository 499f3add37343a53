package nodes

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/outcome"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/adoption"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// maxFormerBoots bounds the boot ids that are remembered of a node. A join is late by minutes, a boot takes one at least.
	maxFormerBoots = 16
	// maxJobIDJump bounds how far one node moves the job ids: more than are used between a backup and its restore, too few to exhaust them.
	maxJobIDJump = 1_000_000
)

// Join lets a node join, or an agent return.
func (m *Manager) Join(j *logv1.JoinNode) *logv1.Result {
	if refusal := bounds.CheckNodeSpec(j.Spec); refusal != nil {
		return txn.Refused(refusal)
	}
	subject := "node " + j.Spec.Name
	if j.Instance.GetBootId() == "" || j.Instance.GetNonce() == "" {
		return txn.Refused(txn.Refuse("NODE_INVALID", subject, "the agent of node %s does not say which instance it is", j.Spec.Name))
	}
	n := m.State.NodeByName(j.Spec.Name)
	if n != nil && !records.IsSameInstance(n.Instance, j.Instance) && !j.TakesOver {
		return txn.Refused(txn.Refuse("NODE_NAME_TAKEN", subject,
			"another agent with the name %s is alive or has not been silent for long enough; stop it, or give this one another name", j.Spec.Name))
	}
	isNewName := n == nil && m.State.RemovedNode(j.Spec.Name) == nil
	if isNewName && m.State.NextNodeNumber() > bounds.MaxNodes {
		return txn.Refused(txn.Refuse("NODES_TOO_MANY", subject, "the cluster has %d nodes, which is the most it can have", bounds.MaxNodes))
	}
	if m.State.Level() >= level.Launch {
		if refusal := m.refuseJoin(n, j); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	if MustReboot(n, j) {
		return txn.Refused(alreadyRebooting(n))
	}
	if refusal := bounds.CheckText("reboot failure", j.RebootFailureMessage, bounds.MaxNameBytes); refusal != nil {
		return txn.Refused(refusal)
	}
	if n.GetPower() != nil {
		var refusal *apiv1.ErrorDetail
		if n, refusal = m.Pools.AdmitPoolMachine(n, j); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	if j.HighestJobId < records.MaxJobID {
		m.State.ReserveJobIDs(j.HighestJobId)
	}
	n, j = m.keepOperatorFeatures(n, j)
	switch {
	case n == nil:
		n = m.registerNode(j)
	case records.IsSameInstance(n.Instance, j.Instance):
		m.Attempts.ForgetRefusalsBy(n)
		m.returnNode(n, j)
		n = m.concludeReboot(n, j)
	default:
		m.replaceInstance(n, j)
		n = m.concludeReboot(n, j)
	}
	m.noteFenceDelaySupport(m.State.Node(n.Number))
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// refuseJoin refuses a join that came late, from an instance that is over, and one that would use job ids up. A boot that is over is known by
// its id if it had joined, and by the epoch that it follows on if not.
func (m *Manager) refuseJoin(n *apiv1.Node, j *logv1.JoinNode) *apiv1.ErrorDetail {
	subject := "node " + j.Spec.Name
	if boot := j.Instance.BootId; n != nil && boot != n.Instance.BootId && slices.Contains(n.FormerBootIds, boot) {
		return txn.Refuse("NODE_BOOT_OVER", subject, "boot %s of node %s is over: it has joined with boot %s since; start its agent with the boot id that "+
			"the machine has now", boot, j.Spec.Name, n.Instance.BootId)
	}
	if n != nil && j.AfterEpoch != nil && *j.AfterEpoch != n.Epoch && !records.IsSameInstance(n.Instance, j.Instance) {
		return txn.Refuse("NODE_JOINED_SINCE", subject, "node %s has joined since: the agent follows on epoch %d, and the node's is %d; it asks again by itself",
			j.Spec.Name, *j.AfterEpoch, n.Epoch)
	}
	if next := m.State.NextJobID(); uint64(j.HighestJobId) >= uint64(next)+maxJobIDJump {
		return txn.Refuse("JOB_IDS_JUMP", subject, "node %s says that it has work of job %d, and the next job here is %d; at most %d ids are skipped on the "+
			"word of one node. If this cluster was restored from an older state, restore it again with job ids above %d; otherwise its records are wrong: when nothing runs there, remove its directory",
			j.Spec.Name, j.HighestJobId, next, maxJobIDJump, j.HighestJobId)
	}
	return nil
}

// returnNode takes the same instance back: the epoch stays. Whatever it had is still there.
func (m *Manager) returnNode(n *apiv1.Node, j *logv1.JoinNode) {
	sameSpec := proto.Equal(n.Spec, j.Spec)
	if n.State == records.NodeUp && sameSpec && !n.Suspect {
		return
	}
	m.State.Touch(n.Number)
	before := n
	n = m.ChangeNode(n, func(n *apiv1.Node) {
		if !sameSpec {
			n.Spec = j.Spec
		}
		m.markUp(n)
	})
	if !sameSpec && m.State.Level() >= level.DeviceRenumbering {
		n = m.refitted(n, before.Spec)
	}
	m.judge(m.compareHardware(before, n))
}

// markUp marks a node as joined.
func (m *Manager) markUp(n *apiv1.Node) {
	n.Suspect = false
	if n.State == records.NodeUp {
		return
	}
	n.State, n.JoinTime, n.LostOnSilence = records.NodeUp, m.Now(), false
	if !n.Drain {
		n.Reason, n.ReasonBy, n.ReasonTime = "", "", nil
	}
}

// replaceInstance lets another instance take a node's name over. Its epoch rises and what ran there ends. On another boot nothing
// can be left of it; on the same boot the new agent must look for it and report it reaped.
func (m *Manager) replaceInstance(n *apiv1.Node, j *logv1.JoinNode) {
	before := n
	rebooted := n.Instance.BootId != j.Instance.BootId
	message := fmt.Sprintf("the agent of node %s was replaced by one that knows nothing of it", n.Spec.Name)
	if rebooted {
		message = fmt.Sprintf("node %s was booted anew", n.Spec.Name)
	}
	n = m.ChangeNode(n, func(n *apiv1.Node) {
		n.Epoch++
		if rebooted && m.State.Level() >= level.Launch {
			boots := append(slices.Clone(n.FormerBootIds), n.Instance.BootId)
			n.FormerBootIds = boots[max(0, len(boots)-maxFormerBoots):]
		}
		n.Spec, n.Instance = j.Spec, j.Instance
		m.markUp(n)
	})
	gone := uint32(0)
	if rebooted {
		gone = n.Epoch
	}
	m.EndOnNode(n, message, gone)
	if rebooted {
		for _, a := range slices.Collect(m.State.NodeAttempts(n.Number)) {
			m.Attempts.ConfirmCleanup(a, n.Number)
		}
		m.concludeShutdown(m.State.Node(n.Number))
	}
	m.State.Touch(n.Number)
	m.judge(m.compareHardware(before, m.State.Node(n.Number)))
}

// noteFenceDelaySupport keeps Node.delays_fencing_since true after a join. No join has the ability below level.DelayedFencing.
func (m *Manager) noteFenceDelaySupport(n *apiv1.Node) {
	switch wasSupported := n.DelaysFencingSince != nil; {
	case n.Spec.DelaysFencing && !wasSupported:
		m.ChangeNode(n, func(n *apiv1.Node) { n.DelaysFencingSince = m.Now() })
	case !n.Spec.DelaysFencing && wasSupported:
		m.ChangeNode(n, func(n *apiv1.Node) { n.DelaysFencingSince = nil })
	}
}

// takeBackLaunches requeues what was placed on a node between its join and its report of work that awaits adoption.
func (m *Manager) takeBackLaunches(n *apiv1.Node) {
	if records.LastRestore(m.View()) == nil || adoption.Find(n) == nil {
		return
	}
	for _, owner := range slices.Clone(m.State.Node(n.Number).Owners) {
		if a := m.State.Attempt(state.UnpackAttempt(owner)); a.GetState() == records.AttemptPreparing {
			m.Attempts.Finish(a, outcome.Ending{Class: records.ClassRequeued, Message: "node " + n.Spec.Name + " runs jobs from before the restore"})
		}
	}
}
