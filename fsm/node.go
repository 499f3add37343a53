package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// maxFormerBoots bounds the boot ids that are remembered of a node. A join is late by minutes, a boot takes one at least.
	maxFormerBoots = 16
	// maxJobIDJump bounds how far one node moves the job ids: more than are used between a backup and its restore, too few to exhaust them.
	maxJobIDJump = 1_000_000
)

// joinNode lets a node join, or an agent return.
func (m *Machine) joinNode(j *logv1.JoinNode) *logv1.Result {
	if refusal := bounds.CheckNodeSpec(j.Spec); refusal != nil {
		return txn.Refused(refusal)
	}
	subject := "node " + j.Spec.Name
	if j.Instance.GetBootId() == "" || j.Instance.GetNonce() == "" {
		return txn.Refused(txn.Refuse("NODE_INVALID", subject, "the agent of node %s does not say which instance it is", j.Spec.Name))
	}
	n := m.s.NodeByName(j.Spec.Name)
	if n != nil && !sameInstance(n.Instance, j.Instance) && !j.TakesOver {
		return txn.Refused(txn.Refuse("NODE_NAME_TAKEN", subject,
			"another agent with the name %s is alive or has not been silent for long enough; stop it, or give this one another name", j.Spec.Name))
	}
	isNewName := n == nil && m.s.RemovedNode(j.Spec.Name) == nil
	if isNewName && m.s.NextNodeNumber() > bounds.MaxNodes {
		return txn.Refused(txn.Refuse("NODES_TOO_MANY", subject, "the cluster has %d nodes, which is the most it can have", bounds.MaxNodes))
	}
	if m.s.Level() >= level.Launch {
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
		if n, refusal = m.admitPoolMachine(n, j); refusal != nil {
			return txn.Refused(refusal)
		}
	}
	if j.HighestJobId < maxJobID {
		m.s.ReserveJobIDs(j.HighestJobId)
	}
	n, j = m.keepOperatorFeatures(n, j)
	switch {
	case n == nil:
		n = m.registerNode(j)
	case sameInstance(n.Instance, j.Instance):
		m.forgetRefusalsBy(n)
		m.returnNode(n, j)
		n = m.concludeReboot(n, j)
	default:
		m.replaceInstance(n, j)
		n = m.concludeReboot(n, j)
	}
	m.noteFenceDelaySupport(m.s.Node(n.Number))
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// refuseJoin refuses a join that came late, from an instance that is over, and one that would use job ids up. A boot that is over is known by
// its id if it had joined, and by the epoch that it follows on if not.
func (m *Machine) refuseJoin(n *apiv1.Node, j *logv1.JoinNode) *apiv1.ErrorDetail {
	subject := "node " + j.Spec.Name
	if boot := j.Instance.BootId; n != nil && boot != n.Instance.BootId && slices.Contains(n.FormerBootIds, boot) {
		return txn.Refuse("NODE_BOOT_OVER", subject, "boot %s of node %s is over: it has joined with boot %s since; start its agent with the boot id that "+
			"the machine has now", boot, j.Spec.Name, n.Instance.BootId)
	}
	if n != nil && j.AfterEpoch != nil && *j.AfterEpoch != n.Epoch && !sameInstance(n.Instance, j.Instance) {
		return txn.Refuse("NODE_JOINED_SINCE", subject, "node %s has joined since: the agent follows on epoch %d, and the node's is %d; it asks again by itself",
			j.Spec.Name, *j.AfterEpoch, n.Epoch)
	}
	if next := m.s.NextJobID(); uint64(j.HighestJobId) >= uint64(next)+maxJobIDJump {
		return txn.Refuse("JOB_IDS_JUMP", subject, "node %s says that it has work of job %d, and the next job here is %d; at most %d ids are skipped on the "+
			"word of one node. If this cluster was restored from an older state, restore it again with job ids above %d; otherwise its records are wrong: when nothing runs there, remove its directory",
			j.Spec.Name, j.HighestJobId, next, maxJobIDJump, j.HighestJobId)
	}
	return nil
}

// returnNode takes the same instance back: the epoch stays. Whatever it had is still there.
func (m *Machine) returnNode(n *apiv1.Node, j *logv1.JoinNode) {
	sameSpec := proto.Equal(n.Spec, j.Spec)
	if n.State == nodeUp && sameSpec && !n.Suspect {
		return
	}
	m.s.Touch(n.Number)
	before := n
	n = m.changeNode(n, func(n *apiv1.Node) {
		if !sameSpec {
			n.Spec = j.Spec
		}
		m.markUp(n)
	})
	if !sameSpec && m.s.Level() >= level.DeviceRenumbering {
		n = m.refitted(n, before.Spec)
	}
	m.judge(m.compareHardware(before, n))
}

// markUp marks a node as joined.
func (m *Machine) markUp(n *apiv1.Node) {
	n.Suspect = false
	if n.State == nodeUp {
		return
	}
	n.State, n.JoinTime, n.LostOnSilence = nodeUp, m.now(), false
	if !n.Drain {
		n.Reason, n.ReasonBy, n.ReasonTime = "", "", nil
	}
}

// replaceInstance lets another instance take a node's name over. Its epoch rises and what ran there ends. On another boot nothing
// can be left of it; on the same boot the new agent must look for it and report it reaped.
func (m *Machine) replaceInstance(n *apiv1.Node, j *logv1.JoinNode) {
	before := n
	rebooted := n.Instance.BootId != j.Instance.BootId
	sentence := fmt.Sprintf("the agent of node %s was replaced by one that knows nothing of it", n.Spec.Name)
	if rebooted {
		sentence = fmt.Sprintf("node %s was booted anew", n.Spec.Name)
	}
	n = m.changeNode(n, func(n *apiv1.Node) {
		n.Epoch++
		if rebooted && m.s.Level() >= level.Launch {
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
	m.endOnNode(n, sentence, gone)
	if rebooted {
		for _, a := range slices.Collect(m.s.NodeAttempts(n.Number)) {
			m.confirmCleanup(a, n.Number)
		}
		m.concludeShutdown(m.s.Node(n.Number))
	}
	m.s.Touch(n.Number)
	m.judge(m.compareHardware(before, m.s.Node(n.Number)))
}

// liveAttemptsOn returns the live attempts that have a node. An attempt of which only a leftover is there does not count.
func (m *Machine) liveAttemptsOn(number uint32) []*apiv1.Attempt {
	return slices.DeleteFunc(slices.Collect(m.s.NodeAttempts(number)), func(a *apiv1.Attempt) bool {
		_, index := holding(a, number)
		return index < 0 || a.State != attemptPreparing && a.State != attemptRunning
	})
}

// endOnNode ends every live attempt on the node. Attempts placed there in an epoch up to gone have certainly stopped, so they continue on
// their other nodes if the job tolerates lost nodes.
func (m *Machine) endOnNode(n *apiv1.Node, sentence string, gone uint32) {
	for _, a := range m.liveAttemptsOn(n.Number) {
		if h, _ := holding(a, n.Number); h.epoch > gone {
			m.failNode(a, ending{class: classHardware, sentence: sentence, fault: n.Number})
			continue
		}
		if a = m.loseFrom(a, n, sentence); a.State == attemptRunning {
			m.confirmCleanup(a, n.Number)
		}
	}
}

// endOnSilence ends the attempts that a lost node self-fences, and those that have not started. A job with --no-kill releases the node.
// Other attempts keep running, because silence does not prove that they have stopped.
func (m *Machine) endOnSilence(n *apiv1.Node, sentence string) {
	for _, a := range m.liveAttemptsOn(n.Number) {
		switch {
		case m.s.Job(a.JobId).Spec.AutomaticRecovery, m.s.Level() >= level.Resizing && m.goesOnWithout(a, n.Number):
			m.failNode(a, ending{class: classHardware, sentence: sentence, fault: n.Number})
		case a.State == attemptPreparing:
			// A launch that failed is tried again also for a job that may not be repeated. The node is not charged: it is down already.
			m.finishAttempt(a, ending{class: classLaunch, sentence: sentence})
		}
	}
}

// loseNode declares a node lost.
func (m *Machine) loseNode(l *logv1.LoseNode) *logv1.Result {
	n := m.s.Node(l.Node)
	if n == nil {
		return txn.Refused(txn.Refuse("NODE_UNKNOWN", fmt.Sprintf("node %d", l.Node), "there is no node with the number %d", l.Node))
	}
	subject := "node " + n.Spec.Name
	switch {
	case n.Epoch != l.Epoch:
		return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "node %s is in epoch %d, not %d", n.Spec.Name, n.Epoch, l.Epoch))
	case n.State != nodeUp:
		return txn.Refused(txn.Refuse("NODE_DOWN", subject, "node %s is lost already", n.Spec.Name))
	}
	n = m.markDown(n, l.Sentence, "muster", true)
	m.endOnSilence(n, lostSentence(n, l.Sentence))
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// markDown takes a node down: its epoch rises, so that nothing that was decided for it before is placed there.
func (m *Machine) markDown(n *apiv1.Node, sentence, by string, silent bool) *apiv1.Node {
	m.s.Touch(n.Number)
	return m.changeNode(n, func(n *apiv1.Node) {
		n.State, n.Epoch, n.LostOnSilence, n.Suspect = nodeDown, n.Epoch+1, silent, false
		if !n.Drain || by != "muster" {
			n.Reason, n.ReasonBy, n.ReasonTime = sentence, by, m.now()
		}
	})
}

func lostSentence(n *apiv1.Node, why string) string {
	return fmt.Sprintf("node %s was lost: %s", n.Spec.Name, why)
}

// fenceNode confirms the cleanup of a lost node's ended attempts that self-fence, or of all its attempts if it is powered off.
func (m *Machine) fenceNode(f *logv1.FenceNode) *logv1.Result {
	n := m.s.Node(f.Node)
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
	case f.Epoch == n.Epoch && n.State == nodeUp:
		return txn.Refused(txn.Refuse("NODE_NOT_LOST", subject, "node %s is up in epoch %d; declare it lost first", n.Spec.Name, n.Epoch))
	}
	if f.PoweredOff && n.State == nodeDown { // Also what went on through its silence is over.
		n = m.markConfirmedDead(n)
		m.endOnNode(n, fmt.Sprintf("node %s was powered off", n.Spec.Name), f.Epoch)
	}
	n = m.fenceEndedAttempts(n, f.Epoch, f.PoweredOff)
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

// NeverStartsOn reports whether an attempt left a node, or ended, before it started. The node never gets a launch order for it, so its
// cleanup needs no confirmation.
func NeverStartsOn(v *View, a *apiv1.Attempt, node uint32) bool {
	leftUnstarted := slices.ContainsFunc(a.Leftovers, func(l *apiv1.Leftover) bool { return l.Node == node && !l.Started })
	return v.Level() >= level.UnstartedNeedsNoCleanup && (a.StartTime == nil && !records.IsLive(a) || leftUnstarted)
}

// fenceAttempt confirms the cleanup of one attempt on a node where it has self-fenced or never started, whatever the node's state.
func (m *Machine) fenceAttempt(f *logv1.FenceNode, n *apiv1.Node) *logv1.Result {
	subject := txn.JobSubject(f.JobId)
	a := m.s.Attempt(f.JobId, f.Attempt)
	if a == nil {
		return txn.Refused(txn.Refuse("ATTEMPT_UNKNOWN", subject, "job %d has no attempt %d", f.JobId, f.Attempt))
	}
	if slices.Contains(a.Unaccounted, n.Number) {
		h, index := holding(a, n.Number)
		selfFences := m.s.Job(f.JobId).Spec.AutomaticRecovery || FenceDelayOn(a, n) > 0
		switch {
		case f.PoweredOff || !selfFences && !NeverStartsOn(&m.s.View, a, n.Number):
			return txn.Refused(txn.Refuse("ATTEMPT_GOES_ON", subject, "job %d does not self-fence: node %s must confirm its cleanup", f.JobId, n.Spec.Name))
		case index >= 0 && (a.State == attemptPreparing || a.State == attemptRunning):
			return txn.Refused(txn.Refuse("ATTEMPT_LIVE", subject, "attempt %d of job %d has not ended, so its cleanup cannot be confirmed", a.Number, f.JobId))
		case h.epoch > f.Epoch:
			return txn.Refused(txn.Refuse("NODE_EPOCH", subject, "attempt %d of job %d was placed on node %s in epoch %d, not by %d", a.Number, f.JobId,
				n.Spec.Name, h.epoch, f.Epoch))
		}
		m.confirmCleanup(a, n.Number)
	}
	return &logv1.Result{NodeNumber: n.Number, NodeEpoch: n.Epoch}
}

func (m *Machine) fenceEndedAttempts(n *apiv1.Node, epoch uint32, poweredOff bool) *apiv1.Node {
	for _, a := range slices.Collect(m.s.NodeAttempts(n.Number)) {
		h, index := holding(a, n.Number)
		live := index >= 0 && (a.State == attemptPreparing || a.State == attemptRunning)
		if h == nil || live || h.epoch > epoch {
			continue
		}
		if poweredOff || m.s.Job(a.JobId).Spec.AutomaticRecovery {
			m.confirmCleanup(a, n.Number)
		}
	}
	n = m.s.Node(n.Number)
	if epoch <= n.FencedEpoch {
		return n
	}
	return m.changeNode(n, func(n *apiv1.Node) { n.FencedEpoch = epoch })
}

// updateNodes drains, resumes, or declares nodes dead, each by itself.
func (m *Machine) updateNodes(op *logv1.UpdateNodes) *logv1.Result {
	r := op.GetRequest()
	result := &logv1.Result{}
	var change func(*apiv1.Node)
	needsReason, on := false, false
	switch c := r.GetChange().(type) {
	case *apiv1.UpdateNodesRequest_Drain:
		change, needsReason, on = func(n *apiv1.Node) {
			if m.cmd.Principal.Kind == nodeKind {
				n = m.evictNode(n, r.Reason)
			} else {
				n = m.drain(n, r.Reason)
			}
			if r.EndWorkAfterS > 0 {
				m.endWorkAfter(n, r.Reason, r.EndWorkAfterS)
			}
		}, true, c.Drain
	case *apiv1.UpdateNodesRequest_Resume:
		change, on = func(n *apiv1.Node) {
			if refusal := m.resumeByOperator(n); refusal != nil {
				result.Refusals = append(result.Refusals, refusal)
			}
		}, c.Resume
	case *apiv1.UpdateNodesRequest_Down:
		change, needsReason, on = func(n *apiv1.Node) { m.declareDown(n, r.Reason, 0) }, true, c.Down
	case *apiv1.UpdateNodesRequest_Fenced:
		change, on = func(n *apiv1.Node) { m.declareFenced(n, r.Reason) }, c.Fenced
	case *apiv1.UpdateNodesRequest_Comment:
		change, on = func(n *apiv1.Node) { m.changeNode(n, func(n *apiv1.Node) { n.Comment = c.Comment }) }, true
	case *apiv1.UpdateNodesRequest_Extra:
		change, on = func(n *apiv1.Node) { m.changeNode(n, func(n *apiv1.Node) { n.Extra = c.Extra }) }, true
	case *apiv1.UpdateNodesRequest_Features:
		change, on = func(n *apiv1.Node) {
			if refusal := m.setFeatures(n, c.Features.GetNames()); refusal != nil {
				result.Refusals = append(result.Refusals, refusal)
			}
		}, true
	}
	isOwnChange := isBySiteScript(&m.s.View, m.cmd)
	if isOwnChange && (r.GetDrain() || r.GetDown() || r.GetResume()) {
		change = func(n *apiv1.Node) {
			if r.GetDrain() {
				m.drainBySiteScript(n, r.Reason)
			} else if r.GetDown() {
				m.downBySiteScript(n, r.Reason)
			} else if refusal := m.resumeBySiteScript(n); refusal != nil {
				result.Refusals = append(result.Refusals, refusal)
			}
		}
	}
	if !on {
		return txn.Refused(txn.Refuse("CHANGE_MISSING", "change", "the request does not say what to do with the nodes"))
	}
	if needsReason && r.Reason == "" {
		return txn.Refused(txn.Refuse("REASON_MISSING", "reason", "a reason is required; it is shown in node listings"))
	}
	if refusal := bounds.CheckText("reason", r.Reason, bounds.MaxNameBytes); refusal != nil {
		return txn.Refused(refusal)
	}
	if refusal := bounds.CheckText("comment or extra text", r.GetComment()+r.GetExtra(), bounds.MaxNameBytes); refusal != nil {
		return txn.Refused(refusal)
	}
	if _, drains := r.Change.(*apiv1.UpdateNodesRequest_Drain); r.EndWorkAfterS > 0 && (!drains || r.EndWorkAfterS > bounds.MaxLeadS) {
		return txn.Refused(txn.Refuse("NOTICE_INVALID", "end_work_after_s", "only a drain gives the work a last time, and at most %d s", bounds.MaxLeadS))
	}
	var changed []uint32
	for _, name := range r.Names {
		n := m.s.NodeByName(name)
		if n == nil {
			result.Refusals = append(result.Refusals, txn.Refuse("NODE_UNKNOWN", "node "+name, "node %s does not exist", name))
			continue
		}
		change(n)
		changed = append(changed, n.Number)
	}
	if r.GetDrain() && !isOwnChange {
		m.recordStopDeadlines(changed, r.EndWorkAfterS)
	}
	return result
}

func (m *Machine) drain(n *apiv1.Node, reason string) *apiv1.Node {
	return m.changeNode(n, func(n *apiv1.Node) {
		n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, reason, m.cmd.Principal.Name, m.now()
		n.DrainedByHealth, n.HealthDrainWithheld, n.ResumeTime, n.DrainCause = false, false, nil, noDrainCause
	})
}

func (m *Machine) resume(n *apiv1.Node) {
	if !n.Drain && n.LaunchFailures == 0 && !n.HealthDrainWithheld && !n.Untested && !firsterrors.WasReported(n) {
		return
	}
	m.withdrawNotices(n)
	if n.Untested {
		m.s.Touch(n.Number)
	}
	m.changeNode(n, func(n *apiv1.Node) {
		if m.s.Level() >= level.NodeResumeCount && n.Drain && !n.DrainedByHealth && n.DrainCause == noDrainCause {
			n.Resumes++
		}
		n.LaunchFailures, n.Untested = 0, false
		firsterrors.CloseReports(n)
		waive(n)
		undrain(n)
	})
}

// declareDown ends all attempts on the node, including those that tolerate a lost node. It drains the node, so that it gets no work if its
// agent returns.
func (m *Machine) declareDown(n *apiv1.Node, reason string, gone uint32) {
	n = m.markConfirmedDead(m.drain(n, reason))
	if n.State == nodeUp {
		n = m.markDown(n, reason, m.cmd.Principal.Name, false)
	}
	m.endOnNode(n, lostSentence(n, reason), gone)
}

// markConfirmedDead notes that a lost node is known to be dead, or that an operator answers for it.
func (m *Machine) markConfirmedDead(n *apiv1.Node) *apiv1.Node {
	if !n.LostOnSilence {
		return n
	}
	return m.changeNode(n, func(n *apiv1.Node) { n.LostOnSilence = false })
}

func (m *Machine) declareFenced(n *apiv1.Node, reason string) {
	reason = cmp.Or(reason, "powered off, says "+m.cmd.Principal.GetName())
	m.declareDown(n, reason, n.Epoch)
	n = m.s.Node(n.Number)
	m.fenceEndedAttempts(n, n.Epoch, true)
}
