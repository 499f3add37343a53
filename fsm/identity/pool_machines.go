package identity

import (
	"cmp"
	"crypto/sha256"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A pool's token exists only while its node is STARTING, and a name has one host record, so any number of cycles leaves nothing behind.

// poolTokenSlackS is how long a pool's token outlives the boot timeout. It ends with its request; expiry is the last resort.
const poolTokenSlackS = 3600

// CheckPoolTokenHashes checks that each starting node has a new secret of its own.
func CheckPoolTokenHashes(v *state.View, nodes []*apiv1.Node, hashes [][]byte) *apiv1.ErrorDetail {
	if len(hashes) != len(nodes) {
		return txn.Refuse("JOIN_TOKEN_INVALID", "token_sha256", "%d nodes start, and there are %d join tokens", len(nodes), len(hashes))
	}
	seen := make(map[string]bool, len(nodes))
	for i, n := range nodes {
		if len(hashes[i]) != sha256.Size {
			return txn.Refuse("JOIN_TOKEN_INVALID", "token_sha256", "a join token needs the SHA-256 of its secret")
		}
		id := JoinTokenID([sha256.Size]byte(hashes[i]))
		isOfAnother := JoinToken(v, id) != nil && id != n.Power.JoinTokenId
		if seen[id] || isOfAnother {
			return txn.Refuse("JOIN_TOKEN_INVALID", "token_sha256", "join token %s exists already; each node needs a secret of its own", id)
		}
		seen[id] = true
	}
	return nil
}

// IssuePoolToken stores the token of a starting node and returns its id. Issuing again never admits a second machine.
func IssuePoolToken(tx txn.Tx, n *apiv1.Node, hash [sha256.Size]byte) string {
	previous := JoinToken(tx.View(), n.Power.JoinTokenId)
	DropPoolToken(tx, n.Power)
	bootTimeoutS := cmp.Or(pools.Configured(tx.View(), n.Power.Pool).BootTimeoutS, pools.DefaultBootTimeoutS)
	token := &apiv1.JoinToken{
		Id: JoinTokenID(hash), SecretSha256: hash[:], Role: roleNode, Node: n.Spec.Name, Creator: tx.Caller().Name,
		CreateTime: tx.Now(), ExpireTime: &timestamppb.Timestamp{Seconds: tx.Now().Seconds + int64(bootTimeoutS) + poolTokenSlackS},
		Joins: previous.GetJoins(), Revoked: previous.GetRevoked(),
	}
	putJoinToken(tx, token)
	return token.Id
}

// DropPoolToken removes the join token of a node's request, if there is one.
func DropPoolToken(tx txn.Tx, power *apiv1.NodePower) {
	if power.JoinTokenId != "" {
		tx.State.RemoveEntry(state.EntryJoinToken.Key(power.JoinTokenId))
	}
}

// RevokePoolMachine refuses the certificate of a released machine, and forgets its report.
func RevokePoolMachine(tx txn.Tx, name string) {
	revokeHost(tx, name)
	tx.State.RemoveEntry(certificateKey(name, false))
}

// registerPoolHost enrols a machine under a pool's name, or with a pool's token. That token replaces the name's key, once.
func registerPoolHost(tx txn.Tx, asked *apiv1.Host, token *apiv1.JoinToken) *apiv1.ErrorDetail {
	if token.Node != "" && token.Node != asked.Name {
		return txn.Refuse("JOIN_TOKEN_WRONG_NODE", "join token "+token.Id, "join token %s admits only node %s; join with --name %[2]s", token.Id, token.Node)
	}
	previous := access.HostRecord(tx.View(), asked.Name)
	if token.Node == "" && isSameHost(previous, asked) {
		return nil
	}
	if token.Node != "" && token.Joins > 0 {
		if isSameHost(previous, asked) {
			return nil
		}
		return txn.Refuse("JOIN_TOKEN_USED", "join token "+token.Id,
			"another machine has joined as node %s with join token %s, which admits one; delete this machine", token.Node, token.Id)
	}
	if refusal := checkPoolHost(tx.View(), asked, token, previous); refusal != nil {
		return refusal
	}
	if !isSameHost(previous, asked) {
		putHost(tx, newHostRecord(tx.View(), asked, token.Trusted))
	}
	used := proto.CloneOf(token)
	used.Joins++
	putJoinToken(tx, used)
	return nil
}

// checkPoolHost lets an ordinary token enrol a pool's node only if the name is free, and the machine is requested or persistent.
func checkPoolHost(v *state.View, asked *apiv1.Host, token *apiv1.JoinToken, previous *apiv1.Host) *apiv1.ErrorDetail {
	n := v.NodeByName(asked.Name)
	subject := access.HostSubject(asked.Name)
	isExpected := n.Power.State == pools.Starting || pools.IsPersistent(pools.Configured(v, n.Power.Pool))
	isRevoked := previous.GetRemoveTime() != nil
	isTaken := !isRevoked && (previous != nil || n.Power.State == pools.Up)
	switch {
	case isRevoked && previous.AgentKey == asked.AgentKey:
		return txn.Refuse("HOST_KEY_REVOKED", subject, "the key of node %s was revoked when the node was released; delete its tls directories "+
			"and join again, or mark the pool's programs as persistent", asked.Name)
	case token.Node != "":
		return nil
	case asked.Role != roleNode:
		return txn.Refuse("HOST_NAME_TAKEN", subject, "%s is a node of pool %s; join with another --name", asked.Name, n.Power.Pool)
	case isTaken:
		return txn.Refuse("HOST_NAME_TAKEN", subject, "node %s of pool %s has a machine already; if this one replaces it, first run "+
			"`muster hosts remove %[1]s`", asked.Name, n.Power.Pool)
	case !isExpected:
		return txn.Refuse("NODE_POWER_STATE", subject, "node %s of pool %s is %s, and only a requested machine may join; run `muster pools up %[1]s`",
			asked.Name, n.Power.Pool, records.DescribePower(n))
	}
	return nil
}

// isPoolHostFromBeforeRestore reports whether the record of a pool's node is still that of the restored state.
func isPoolHostFromBeforeRestore(v *state.View, record *apiv1.Host) bool {
	restore := records.LastRestore(v)
	if restore == nil || record == nil || v.NodeByName(record.Name).GetPower() == nil {
		return false
	}
	restored := restore.Time.AsTime()
	return record.JoinTime.AsTime().Before(restored) && record.RemoveTime.AsTime().Before(restored)
}

// IsLostEnrolment reports whether a certificate shows that a pool's machine enrolled in the history that the last restore lost. The
// record of its name then describes a predecessor. A revoked key gets no certificate, so no predecessor has one from that time.
func IsLostEnrolment(v *state.View, name, key string, issued time.Time) bool {
	record := access.HostRecord(v, name)
	if !isPoolHostFromBeforeRestore(v, record) || record.AgentKey == key || records.IsControllerName(v, name) {
		return false
	}
	restore := records.LastRestore(v)
	return !issued.Before(restore.StateTime.AsTime().Truncate(time.Second)) && issued.Before(restore.Time.AsTime())
}

// repeatLostEnrolment registers a pool's machine again. asked.JoinTime is when its certificate was issued.
func repeatLostEnrolment(tx txn.Tx, asked *apiv1.Host) *logv1.Result {
	if isSameHost(access.HostRecord(tx.View(), asked.Name), asked) {
		return &logv1.Result{}
	}
	if !IsLostEnrolment(tx.View(), asked.Name, asked.AgentKey, asked.JoinTime.AsTime()) {
		return txn.Refused(refuseRemovedHost(asked.Name))
	}
	putHost(tx, newHostRecord(tx.View(), asked, false))
	return &logv1.Result{}
}
