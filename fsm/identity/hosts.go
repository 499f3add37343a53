package identity

import (
	"crypto/sha256"
	"encoding/hex"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/bounds"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The registry has a record for each host that joined with a token, or that was ever trusted or removed. A host without a record got
// its certificates another way: they are accepted, and the host is not trusted. Records exist only from level.Hosts.

// maxHosts bounds the records. Those of removed hosts stay, so there is room for every node to be replaced under a new name.
const maxHosts = 2 * bounds.MaxNodes

const (
	roleNode       = apiv1.HostRole_HOST_ROLE_NODE
	roleLogin      = apiv1.HostRole_HOST_ROLE_LOGIN
	roleController = apiv1.HostRole_HOST_ROLE_CONTROLLER
)

// HostRemoved reports whether a host was removed and no host has joined under its name since.
func HostRemoved(v *state.View, name string) bool {
	return access.HostRecord(v, name).GetRemoveTime() != nil
}

// Hosts yields the registry's records by name, followed by the controllers and nodes that have no record. A pool's node that is not up
// is no host.
func Hosts(v *state.View) iter.Seq[*apiv1.Host] {
	return func(yield func(*apiv1.Host) bool) {
		for entry := range v.Entries(state.EntryHost) {
			if !yield(entry.GetHost()) {
				return
			}
		}
		var controllers []string
		for member := range v.Members() {
			if access.HostRecord(v, member.Name) != nil || slices.Contains(controllers, member.Name) {
				continue
			}
			controllers = append(controllers, member.Name)
			if !yield(&apiv1.Host{Name: member.Name, Role: roleController}) {
				return
			}
		}
		for node := range v.Nodes() {
			name := node.Spec.Name
			if access.HostRecord(v, name) != nil || slices.Contains(controllers, name) || pools.IsOff(node) {
				continue
			}
			if !yield(&apiv1.Host{Name: name, Role: roleNode}) {
				return
			}
		}
	}
}

// findHost returns the host with this name as Hosts would yield it, or nil.
func findHost(v *state.View, name string) *apiv1.Host {
	if host := access.HostRecord(v, name); host != nil {
		return host
	}
	if name != "" && records.IsControllerName(v, name) { // A host without a name cannot be stored.
		return &apiv1.Host{Name: name, Role: roleController}
	}
	if v.NodeByName(name) != nil {
		return &apiv1.Host{Name: name, Role: roleNode}
	}
	return nil
}

// CheckCertificate refuses a certificate of the cluster's CA if its host was removed. key identifies the certificate's public key as
// in apiv1.Host; a renewed certificate has the same key.
func CheckCertificate(v *state.View, name string, isController bool, key string) *apiv1.ErrorDetail {
	host := access.HostRecord(v, name)
	if host == nil {
		return nil
	}
	if host.RemoveTime != nil {
		return refuseRemovedHost(name)
	}
	registered := host.AgentKey
	if isController {
		registered = host.ControllerKey
	}
	keysAreKnown := host.AgentKey != ""
	if keysAreKnown && key != registered {
		return txn.Refuse("HOST_REMOVED", access.HostSubject(name),
			"this certificate of host %s is revoked: another host has joined under the name; join again with another name", name)
	}
	return nil
}

func refuseRemovedHost(name string) *apiv1.ErrorDetail {
	return txn.Refuse("HOST_REMOVED", access.HostSubject(name),
		"host %s was removed from the cluster and its certificate is revoked; to add it again, run `muster join` on it with a new token", name)
}

// CheckNodeRole refuses the join of an agent whose host may not run jobs.
func CheckNodeRole(v *state.View, name string) *apiv1.ErrorDetail {
	host := access.HostRecord(v, name)
	if host.GetRemoveTime() != nil {
		return refuseRemovedHost(name)
	}
	if host.GetRole() == roleLogin {
		return txn.Refuse("HOST_ROLE_MISMATCH", access.HostSubject(name),
			"host %s joined as a login host and may not run jobs; run `muster hosts remove %s`, and join it with a node token", name, name)
	}
	return nil
}

func putHost(tx txn.Tx, host *apiv1.Host) {
	tx.State.PutEntry(&logv1.Entry{Key: state.EntryHost.Key(host.Name), Revision: tx.Revision, Item: &logv1.Entry_Host{Host: host}})
}

func setRequireTrust(tx txn.Tx, required bool) {
	policy := &apiv1.HostPolicy{RequireTrust: required}
	tx.State.PutEntry(&logv1.Entry{Key: access.HostPolicyKey, Revision: tx.Revision, Item: &logv1.Entry_HostPolicy{HostPolicy: policy}})
}

// RegisterHost records a host that joins with a token, or the proposing controller's own host.
func RegisterHost(tx txn.Tx, r *logv1.RegisterHost) *logv1.Result {
	if refusal := checkHostForm(r.Host); refusal != nil {
		return txn.Refused(refusal)
	}
	if r.Host.TokenId == "" && r.Host.Role == roleNode && r.Host.JoinTime != nil && records.LastRestore(tx.View()) != nil {
		return repeatLostEnrolment(tx, r.Host)
	}
	if r.Host.TokenId == "" {
		return registerOwnHost(tx, r)
	}
	token := JoinToken(tx.View(), r.Host.TokenId)
	if refusal := CheckJoinToken(token, r.Host.Role, tx.Now()); refusal != nil {
		return txn.Refused(refusal)
	}
	if token.Node != "" || tx.State.NodeByName(r.Host.Name).GetPower() != nil {
		return &logv1.Result{Refusal: registerPoolHost(tx, r.Host, token)}
	}
	previous := access.HostRecord(tx.View(), r.Host.Name)
	if isSameHost(previous, r.Host) {
		return &logv1.Result{}
	}
	record := newHostRecord(tx.View(), r.Host, token.Trusted)
	if isPromotion(previous, r.Host) {
		record.NameReused = previous.NameReused
	} else if refusal := checkNewHost(tx.View(), r.Host); refusal != nil {
		return txn.Refused(refusal)
	}
	putHost(tx, record)
	used := proto.CloneOf(token)
	used.Joins++
	putJoinToken(tx, used)
	return &logv1.Result{}
}

// registerOwnHost registers the host of the proposing controller. It replaces the keys, because a restore issues new ones.
func registerOwnHost(tx txn.Tx, r *logv1.RegisterHost) *logv1.Result {
	name := r.Host.Name
	if name != tx.Caller().Name || r.Host.Role != roleController {
		return txn.Refused(txn.Refuse("PERMISSION_DENIED", access.HostSubject(name), "without a join token a controller registers only its own host"))
	}
	previous := access.HostRecord(tx.View(), name)
	if isSameHost(previous, r.Host) {
		return &logv1.Result{}
	}
	putHost(tx, newHostRecord(tx.View(), r.Host, true))
	if r.RequireTrust && previous == nil {
		setRequireTrust(tx, true)
	}
	return &logv1.Result{}
}

func newHostRecord(v *state.View, asked *apiv1.Host, trusted bool) *apiv1.Host {
	return &apiv1.Host{
		Name:          asked.Name,
		Role:          asked.Role,
		Trusted:       trusted,
		AgentKey:      asked.AgentKey,
		ControllerKey: asked.ControllerKey,
		JoinTime:      v.Now(),
		TokenId:       asked.TokenId,
		NameReused:    access.HostRecord(v, asked.Name) != nil,
	}
}

// isSameHost reports whether a registration repeats the one that made a record.
func isSameHost(record, asked *apiv1.Host) bool {
	if record == nil || record.RemoveTime != nil {
		return false
	}
	return record.Role == asked.Role && record.AgentKey == asked.AgentKey && record.ControllerKey == asked.ControllerKey
}

// isPromotion reports whether a node or login host, which has proved that it holds its key, becomes a controller too.
func isPromotion(record, asked *apiv1.Host) bool {
	if record == nil || record.RemoveTime != nil {
		return false
	}
	return record.Role != roleController && asked.Role == roleController && record.AgentKey == asked.AgentKey
}

// CheckHostName refuses a name that no host can have.
func CheckHostName(name string) *apiv1.ErrorDetail {
	if bounds.IsName(name) {
		return nil
	}
	return txn.Refuse("HOST_INVALID", "name", "%.300q is not a host name: use up to 255 letters, digits, '_', '-' and '.'", name)
}

func checkHostForm(host *apiv1.Host) *apiv1.ErrorDetail {
	if refusal := CheckHostName(host.GetName()); refusal != nil {
		return refusal
	}
	controllerKeyFits := host.ControllerKey == ""
	if host.Role == roleController {
		controllerKeyFits = isKeyFingerprint(host.ControllerKey) && host.ControllerKey != host.AgentKey
	}
	if !isKeyFingerprint(host.AgentKey) || !controllerKeyFits {
		return txn.Refuse("HOST_INVALID", access.HostSubject(host.Name), "a host has a key for its agent, and only a controller has a second one")
	}
	return nil
}

func isKeyFingerprint(key string) bool {
	decoded, err := hex.DecodeString(key)
	return err == nil && len(decoded) == sha256.Size
}

// checkNewHost refuses a name that is in use, and the keys of the removed host that had the name. Names that differ only in case
// count as one, as in DNS.
func checkNewHost(v *state.View, asked *apiv1.Host) *apiv1.ErrorDetail {
	subject := access.HostSubject(asked.Name)
	count := 0
	for host := range Hosts(v) {
		count++
		if host.RemoveTime == nil && strings.EqualFold(host.Name, asked.Name) {
			return txn.Refuse("HOST_NAME_TAKEN", subject,
				"the cluster already has a %s named %s; join with another --name, or, if this machine replaces it, first run `muster hosts remove %s`",
				describeRole(host.Role), host.Name, host.Name)
		}
	}
	removed := access.HostRecord(v, asked.Name)
	if removed == nil {
		if count >= maxHosts {
			return txn.Refuse("HOSTS_TOO_MANY", subject, "the cluster knows %d hosts, which is the limit; reuse the name of a removed host", count)
		}
		return nil
	}
	for _, key := range []string{asked.AgentKey, asked.ControllerKey} {
		if key != "" && slices.Contains([]string{removed.AgentKey, removed.ControllerKey}, key) {
			return txn.Refuse("HOST_KEY_REVOKED", subject,
				"the key of host %s was revoked when the host was removed; delete its tls directories and join again", asked.Name)
		}
	}
	return nil
}

func describeRole(role apiv1.HostRole) string {
	switch role {
	case roleNode:
		return "compute node"
	case roleLogin:
		return "login host"
	case roleController:
		return "controller"
	default:
		return "host without a role"
	}
}

// ChangeHosts trusts or removes hosts, all or none, or sets whether trust is required.
func ChangeHosts(tx txn.Tx, op *logv1.ChangeHosts) *logv1.Result {
	r := op.GetRequest()
	var refusal *apiv1.ErrorDetail
	switch change := r.GetChange().(type) {
	case *apiv1.ChangeHostsRequest_RequireTrust:
		refusal = changeHostPolicy(tx, change.RequireTrust)
	case *apiv1.ChangeHostsRequest_Trusted:
		refusal = trustHosts(tx, r.Names, change.Trusted)
	default:
		if !r.GetRemove() {
			return txn.Refused(txn.Refuse("CHANGE_MISSING", "change", "the request does not say what to change"))
		}
		refusal = removeHosts(tx, r.Names, r.UnknownOk)
	}
	return &logv1.Result{Refusal: refusal}
}

func changeHostPolicy(tx txn.Tx, requireTrust bool) *apiv1.ErrorDetail {
	callerHost := tx.Caller().VouchedBy
	if requireTrust && callerHost != "" && !access.HostRecord(tx.View(), callerHost).GetTrusted() {
		return txn.Refuse("LOCKOUT", access.HostSubject(callerHost),
			"this would lock you out: host %s is not trusted; run `muster hosts trust %s` first", callerHost, callerHost)
	}
	setRequireTrust(tx, requireTrust)
	return nil
}

// checkLockout keeps the caller's own host trusted, so that a cluster that requires trust always has a trusted host.
func checkLockout(tx txn.Tx, name string) *apiv1.ErrorDetail {
	if !access.RequiresTrust(tx.View()) || name != tx.Caller().VouchedBy {
		return nil
	}
	return txn.Refuse("LOCKOUT", access.HostSubject(name), "this would lock you out: you are on host %s; run the command on another trusted host", name)
}

func refuseUnknownHost(name string) *apiv1.ErrorDetail {
	return txn.Refuse("HOST_UNKNOWN", access.HostSubject(name), "there is no host named %.300q; `muster hosts` lists the hosts", name)
}

func trustHosts(tx txn.Tx, names []string, trusted bool) *apiv1.ErrorDetail {
	for _, name := range names {
		host := findHost(tx.View(), name)
		if host == nil {
			return refuseUnknownHost(name)
		}
		if host.RemoveTime != nil {
			return refuseRemovedHost(name)
		}
		if trusted {
			continue
		}
		if refusal := checkLockout(tx, name); refusal != nil {
			return refusal
		}
		if host.Trusted && records.IsControllerName(tx.View(), name) {
			return txn.Refuse("HOST_IS_CONTROLLER", access.HostSubject(name), "host %s is a controller, so root on it controls the cluster in any case", name)
		}
	}
	for _, name := range names {
		host := proto.CloneOf(findHost(tx.View(), name))
		host.Trusted = trusted
		putHost(tx, host)
	}
	return nil
}

func removeHosts(tx txn.Tx, names []string, unknownOK bool) *apiv1.ErrorDetail {
	unknown := 0
	for _, name := range names {
		if refusal := CheckHostName(name); refusal != nil {
			return refusal
		}
		if findHost(tx.View(), name) == nil {
			unknown++
			if !unknownOK {
				refusal := refuseUnknownHost(name)
				refusal.Sentence += ". To revoke the certificates of a former controller, add --unlisted"
				return refusal
			}
		}
		if records.IsControllerName(tx.View(), name) {
			return txn.Refuse("HOST_IS_CONTROLLER", access.HostSubject(name), "host %s is a controller; run `muster cluster members remove %s` first", name, name)
		}
		if refusal := checkLockout(tx, name); refusal != nil {
			return refusal
		}
	}
	if unknown > 0 && countHosts(tx.View())+unknown > maxHosts {
		return txn.Refuse("HOSTS_TOO_MANY", "hosts", "the cluster can know at most %d hosts", maxHosts)
	}
	for _, name := range names {
		revokeHost(tx, name)
	}
	return nil
}

func countHosts(v *state.View) int {
	count := 0
	for range Hosts(v) {
		count++
	}
	return count
}

// revokeHost makes the cluster refuse every certificate with this name, and frees the name.
func revokeHost(tx txn.Tx, name string) {
	host := &apiv1.Host{Name: name}
	if known := findHost(tx.View(), name); known != nil {
		host = proto.CloneOf(known)
	}
	// The new time of a repeated removal keeps out a machine whose enrolment a restore has lost.
	if host.RemoveTime != nil && !isPoolHostFromBeforeRestore(tx.View(), host) {
		return
	}
	host.Trusted = false
	host.RemoveTime = tx.Now()
	putHost(tx, host)
}

// CheckNodeRevocation refuses the removal of nodes for which RevokeNode would lock the caller out, or would have no effect.
func CheckNodeRevocation(tx txn.Tx, names []string) *apiv1.ErrorDetail {
	for _, name := range names {
		if !records.IsControllerName(tx.View(), name) {
			if refusal := checkLockout(tx, name); refusal != nil {
				return refusal
			}
			continue
		}
		if tx.State.NodeByName(name).GetState() == apiv1.NodeState_NODE_STATE_UP {
			return txn.Refuse("HOST_IS_CONTROLLER", access.HostSubject(name),
				"node %s is also a controller, so it keeps its certificates and its agent would register again; "+
					"restart that agent as a login agent, and remove the node once it is down", name)
		}
	}
	return nil
}

// RevokeNode revokes the host of a node that is being removed, unless that host is also a controller.
func RevokeNode(tx txn.Tx, name string) {
	if !records.IsControllerName(tx.View(), name) {
		revokeHost(tx, name)
	}
}
