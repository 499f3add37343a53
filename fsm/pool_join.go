package fsm

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A pool's token exists only while its node is STARTING, and a name has one host record, so any number of cycles leaves nothing behind.

// poolTokenSlackS is how long a pool's token outlives the boot timeout. It ends with its request; expiry is the last resort.
const poolTokenSlackS = 3600

func (m *Machine) checkPoolTokenHashes(nodes []*apiv1.Node, hashes [][]byte) *apiv1.ErrorDetail {
	if len(hashes) != len(nodes) {
		return refuse("JOIN_TOKEN_INVALID", "token_sha256", "%d nodes start, and there are %d join tokens", len(nodes), len(hashes))
	}
	seen := make(map[string]bool, len(nodes))
	for i, n := range nodes {
		if len(hashes[i]) != sha256.Size {
			return refuse("JOIN_TOKEN_INVALID", "token_sha256", "a join token needs the SHA-256 of its secret")
		}
		id := JoinTokenID([sha256.Size]byte(hashes[i]))
		isOfAnother := JoinToken(&m.s.View, id) != nil && id != n.Power.JoinTokenId
		if seen[id] || isOfAnother {
			return refuse("JOIN_TOKEN_INVALID", "token_sha256", "join token %s exists already; each node needs a secret of its own", id)
		}
		seen[id] = true
	}
	return nil
}

// issuePoolToken stores the token of a starting node and returns its id. Issuing again never admits a second machine.
func (m *Machine) issuePoolToken(n *apiv1.Node, hash [sha256.Size]byte) string {
	previous := JoinToken(&m.s.View, n.Power.JoinTokenId)
	m.dropPoolToken(n.Power)
	bootTimeoutS := cmp.Or(pools.Configured(&m.s.View, n.Power.Pool).BootTimeoutS, pools.DefaultBootTimeoutS)
	token := &apiv1.JoinToken{
		Id: JoinTokenID(hash), SecretSha256: hash[:], Role: roleNode, Node: n.Spec.Name, Creator: m.cmd.Principal.Name,
		CreateTime: m.now(), ExpireTime: &timestamppb.Timestamp{Seconds: m.now().Seconds + int64(bootTimeoutS) + poolTokenSlackS},
		Joins: previous.GetJoins(), Revoked: previous.GetRevoked(),
	}
	m.putJoinToken(token)
	return token.Id
}

func (m *Machine) dropPoolToken(power *apiv1.NodePower) {
	if power.JoinTokenId != "" {
		m.s.RemoveEntry(state.EntryJoinToken.Key(power.JoinTokenId))
	}
}

// revokePoolMachine refuses the certificate of a released machine, and forgets its report.
func (m *Machine) revokePoolMachine(name string) {
	m.revokeHost(name)
	m.s.RemoveEntry(certificateKey(name, false))
}

// registerPoolHost enrols a machine under a pool's name, or with a pool's token. That token replaces the name's key, once.
func (m *Machine) registerPoolHost(asked *apiv1.Host, token *apiv1.JoinToken) *apiv1.ErrorDetail {
	if token.Node != "" && token.Node != asked.Name {
		return refuse("JOIN_TOKEN_WRONG_NODE", "join token "+token.Id, "join token %s admits only node %s; join with --name %[2]s", token.Id, token.Node)
	}
	previous := HostRecord(&m.s.View, asked.Name)
	if token.Node == "" && isSameHost(previous, asked) {
		return nil
	}
	if token.Node != "" && token.Joins > 0 {
		if isSameHost(previous, asked) {
			return nil
		}
		return refuse("JOIN_TOKEN_USED", "join token "+token.Id,
			"another machine has joined as node %s with join token %s, which admits one; delete this machine", token.Node, token.Id)
	}
	if refusal := m.checkPoolHost(asked, token, previous); refusal != nil {
		return refusal
	}
	if !isSameHost(previous, asked) {
		m.putHost(m.newHostRecord(asked, token.Trusted))
	}
	used := proto.CloneOf(token)
	used.Joins++
	m.putJoinToken(used)
	return nil
}

// checkPoolHost lets an ordinary token enrol a pool's node only if the name is free, and the machine is requested or persistent.
func (m *Machine) checkPoolHost(asked *apiv1.Host, token *apiv1.JoinToken, previous *apiv1.Host) *apiv1.ErrorDetail {
	n := m.s.NodeByName(asked.Name)
	subject := hostSubject(asked.Name)
	isExpected := n.Power.State == pools.Starting || pools.IsPersistent(pools.Configured(&m.s.View, n.Power.Pool))
	isRevoked := previous.GetRemoveTime() != nil
	isTaken := !isRevoked && (previous != nil || n.Power.State == pools.Up)
	switch {
	case isRevoked && previous.AgentKey == asked.AgentKey:
		return refuse("HOST_KEY_REVOKED", subject, "the key of node %s was revoked when the node was released; delete its tls directories "+
			"and join again, or mark the pool's programs as persistent", asked.Name)
	case token.Node != "":
		return nil
	case asked.Role != roleNode:
		return refuse("HOST_NAME_TAKEN", subject, "%s is a node of pool %s; join with another --name", asked.Name, n.Power.Pool)
	case isTaken:
		return refuse("HOST_NAME_TAKEN", subject, "node %s of pool %s has a machine already; if this one replaces it, first run "+
			"`muster hosts remove %[1]s`", asked.Name, n.Power.Pool)
	case !isExpected:
		return refuse("NODE_POWER_STATE", subject, "node %s of pool %s is %s, and only a requested machine may join; run `muster pools up %[1]s`",
			asked.Name, n.Power.Pool, describePower(n))
	}
	return nil
}

// admitPoolMachine prepares the join of a pool's node, and returns the node as it is then. It completes j.Spec.
//
// A machine that joins unasked is taken as up, so that it is released like any other instead of being forgotten.
func (m *Machine) admitPoolMachine(n *apiv1.Node, j *logv1.JoinNode) (*apiv1.Node, *apiv1.ErrorDetail) {
	shape := pools.Configured(&m.s.View, n.Power.Pool).Shape
	j.Spec = pools.CompleteSpec(shape, j.Spec) // The entry was decoded a moment ago, and is not shared.
	cause := n.Power.Cause
	switch n.Power.State {
	case pools.Up:
		return n, nil
	case pools.Stopping:
		return nil, refuse("NODE_POWER_STATE", nodeSubject(n), "node %s is being released by pool %s; it can join once it is powered down",
			n.Spec.Name, n.Power.Pool)
	case pools.Down:
		cause = causeOperator
	default:
	}
	shortfall := pools.Shortfall(shape, j.Spec)
	if shortfall != "" {
		message := fmt.Sprintf("the machine of node %s has less than the shape of pool %s (%s); correct the shape, or the machines and "+
			"run `muster nodes resume %[1]s`", n.Spec.Name, n.Power.Pool, shortfall)
		n = m.changeNode(n, func(n *apiv1.Node) { m.markUndersized(n, message) })
		if cause != causeOperator { // An operator's machine stays up to be looked at.
			m.failPower([]*apiv1.Node{n}, &logv1.FailPower{Message: message})
			return nil, refuse("NODE_UNDERSIZED", nodeSubject(n), "%s", message)
		}
	}
	n = m.changeNode(n, func(n *apiv1.Node) {
		isFromLostRequest := n.Power.State == pools.Down && LastRestore(&m.s.View) != nil
		m.enterPowerState(n, pools.Up, cause)
		if isFromLostRequest { // Under the number of an earlier request, a provider's listing would show the machine as gone.
			n.Power.Request = 0
		}
		if shortfall == "" {
			clearUndersized(n)
		}
		if n.Instance.BootId == "" { // There is no predecessor to take over from, or to compare the hardware with.
			n.Spec, n.Instance = j.Spec, j.Instance
			n.Epoch++
		}
	})
	if shortfall == "" {
		m.notePoolSuccess(n)
	}
	return n, nil
}

// markUndersized drains a copy of a node. Otherwise the job that does not fit would have the same machine requested for ever.
func (m *Machine) markUndersized(n *apiv1.Node, message string) {
	n.Power = proto.CloneOf(n.Power)
	n.Power.Undersized = true
	if !isDrainedByOperator(n) {
		undrain(n)
		n.Drain, n.Reason, n.ReasonBy, n.ReasonTime = true, message, "muster", m.now()
	}
}

// clearUndersized undoes markUndersized on a copy of a node whose power is a copy too.
func clearUndersized(n *apiv1.Node) {
	if n.Power.Undersized && !isDrainedByOperator(n) {
		undrain(n)
	}
	n.Power.Undersized = false
}

// notePoolSuccess ends a pool's back-off when the last node of a request has joined. During a back-off only an operator's request
// counts: any other is older than the failure.
func (m *Machine) notePoolSuccess(joined *apiv1.Node) {
	power := joined.Power
	status := pools.Status(&m.s.View, power.Pool)
	isOlderRequest := pools.IsBackingOff(status, m.s.StateTime()) && power.Cause != causeOperator
	if status.Failures == 0 || isOlderRequest {
		return
	}
	for n := range m.s.PoolNodes(power.Pool) {
		isMissing := n.Power.State == pools.Starting || n.Power.Cause == causeRequestFailed
		if n.Power.Request == power.Request && isMissing {
			return
		}
	}
	m.endBackOff(power.Pool)
}
