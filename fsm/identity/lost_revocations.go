package identity

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// A restored state grants again what was revoked after it. Nothing else knows which tokens were revoked, so all are suspended. But
// agents are told of hosts, operators and admins, so those revocations are repeated from the nodes' reports.

// SuspendJoinTokens is called when the state has gone back in time. A pool's token stays: no person revokes it, and its machine may be
// booting.
func SuspendJoinTokens(tx txn.Tx) {
	if tx.State.Level() < level.BoundedSecrets {
		return
	}
	for _, entry := range slices.Collect(tx.State.Entries(state.EntryJoinToken)) {
		if token := entry.GetJoinToken(); token.Node == "" && !token.Revoked {
			suspended := proto.CloneOf(token)
			suspended.Suspended = true
			putJoinToken(tx, suspended)
		}
	}
}

// StillGranted returns those of some revocations that the last restore has undone. It leaves out what was decided anew since.
func StillGranted(v *state.View, lost *logv1.LostRevocations) *logv1.LostRevocations {
	restore := records.LastRestore(v)
	isRestored := func(revision *apiv1.Revision) bool { return revision.GetIncarnation() < restore.GetIncarnation() }
	granted := &logv1.LostRevocations{}
	if policy := v.Entry(access.HostPolicyKey); lost.RequireTrust && !access.RequiresTrust(v) {
		granted.RequireTrust = policy == nil || isRestored(policy.Revision)
	}
	for _, host := range lost.RevokedHosts {
		if acceptsRevokedHost(v, host, restore) {
			granted.RevokedHosts = append(granted.RevokedHosts, host)
		}
	}
	for _, name := range lost.UntrustedHosts {
		entry := v.Entry(state.EntryHost.Key(name))
		if entry.GetHost().GetTrusted() && isRestored(entry.Revision) && !records.IsControllerName(v, name) {
			granted.UntrustedHosts = append(granted.UntrustedHosts, name)
		}
	}
	for _, name := range lost.OperatorUsers {
		entry := v.Entry(state.EntryUser.Key(name))
		if entry.GetUser().GetAdminLevel() == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR && isRestored(entry.Revision) {
			granted.OperatorUsers = append(granted.OperatorUsers, name)
		}
	}
	for _, uid := range lost.AdminUids {
		if slices.Contains(v.Settings().GetOperatorUids(), uid) && isRestored(v.ConfigurationRevision()) {
			granted.AdminUids = append(granted.AdminUids, uid)
		}
	}
	return granted
}

// acceptsRevokedHost is false for a pool's node, whose machines come and go; IsLostEnrolment deals with those.
func acceptsRevokedHost(v *state.View, revoked *apiv1.RevokedHost, restore *logv1.Restore) bool {
	isWellFormed := CheckHostName(revoked.Name) == nil && (revoked.AgentKey == "" || isKeyFingerprint(revoked.AgentKey))
	if !isWellFormed || records.IsControllerName(v, revoked.Name) || v.NodeByName(revoked.Name).GetPower() != nil {
		return false
	}
	record := access.HostRecord(v, revoked.Name)
	if record == nil {
		return true
	}
	isSuccessor := revoked.AgentKey != "" && revoked.AgentKey == record.AgentKey
	return record.RemoveTime == nil && !isSuccessor && !records.Later(record.JoinTime, restore.GetTime())
}

// RepeatRevocations takes away what StillGranted returns.
func RepeatRevocations(tx txn.Tx, lost *logv1.LostRevocations) {
	lost = StillGranted(tx.View(), lost)
	if lost.RequireTrust {
		setRequireTrust(tx, true)
	}
	for _, name := range lost.UntrustedHosts {
		host := proto.CloneOf(access.HostRecord(tx.View(), name))
		host.Trusted = false
		putHost(tx, host)
	}
	for _, revoked := range lost.RevokedHosts {
		if revoked.AgentKey == "" {
			revokeHost(tx, revoked.Name)
			continue
		}
		successor := &apiv1.Host{Name: revoked.Name, Role: findHost(tx.View(), revoked.Name).GetRole(), AgentKey: revoked.AgentKey}
		successor.NameReused, successor.JoinTime = true, tx.Now()
		putHost(tx, successor)
	}
	for _, name := range lost.OperatorUsers {
		entry := proto.CloneOf(tx.State.Entry(state.EntryUser.Key(name)))
		entry.Revision, entry.GetUser().AdminLevel = tx.Revision, apiv1.AdminLevel_ADMIN_LEVEL_UNSPECIFIED
		tx.State.PutEntry(entry)
	}
	if len(lost.AdminUids) > 0 {
		configuration := proto.CloneOf(tx.State.Configuration())
		settings := configuration.Settings
		settings.OperatorUids = slices.DeleteFunc(settings.OperatorUids, func(uid uint32) bool { return slices.Contains(lost.AdminUids, uid) })
		if err := tx.State.Configure(configuration, tx.Revision); err != nil {
			panic("fsm: stored configuration: " + err.Error()) // The same lists were expanded when it was stored.
		}
	}
}
